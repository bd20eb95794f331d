#!/usr/bin/python3
"""What `make tarball` has made does the main job (tarball_job.sh) in a root that has only BusyBox and
glibc 2.34. Programs with glibc 2.28 and with musl load the extensions there.

x86-64 runs on this kernel, in namespaces of its own. arm64 runs under qemu-system, on Debian's kernel with
pages of 16 KiB and with its files in memory. Emulation says nothing about the ordering of memory accesses.

TEST_GLIBCS is the folder in which ./check --all has put glibc-2.28 and glibc-2.34.
"""
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
from harness import BUILD, SOURCE, main

HERE = pathlib.Path(__file__).parent
VERSION = json.loads((SOURCE / "package.json").read_text())["version"]
GLIBCS = os.environ.get("TEST_GLIBCS")
INIT = """#!/bin/busybox sh
/bin/busybox mount -t proc proc /proc
/bin/busybox --install -s /bin
mknod -m 666 /dev/null c 1 3
mknod -m 666 /dev/urandom c 1 9
ip link set lo up
mkdir -p -m 1777 /tmp /home /etc/pki/tls/certs
echo user:x:1234:1234::/home:/bin/sh >/etc/passwd
echo user:x:1234: >/etc/group
grep -m 1 KernelPageSize /proc/self/smaps
su - user -c 'sh /tarball_job.sh' </dev/null 2>&1
echo "the job ended with $?"
"""


def run(*argv, **options):
    done = subprocess.run(["setpriv", "--pdeathsig", "KILL", *argv], stdin=subprocess.DEVNULL, errors="replace",
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
    assert done.returncode == 0, f"{argv}: exit code {done.returncode}\n{done.stdout}"
    return done.stdout


class Tarball:
    def setUp(self):
        archive = BUILD / f"flotilla-{VERSION}-linux-{self.arch}.tar.gz"
        if not archive.exists():
            self.skipTest(f"needs make tarball ARCH={self.arch}")
        self.work = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="flotilla-")))
        self.root = self.work / "root"
        for folder in "some/where", "bin", "proc", "dev", "usr/lib/locale":
            (self.root / folder).mkdir(parents=True)
        run("tar", "-C", self.root / "some/where", "-xf", archive)
        self.top, = (self.root / "some/where").iterdir()

    def glibc(self, version):
        return pathlib.Path(GLIBCS, f"glibc-{version}/{self.arch}-conda-linux-gnu/sysroot")

    def make_root(self):
        run(SOURCE / "packaging/tarball/unpack-debian", self.work / "debian", *self.packages)
        shutil.copy(self.work / "debian/bin/busybox", self.root / "bin")
        shutil.copy(HERE / "tarball_job.sh", self.root)
        (self.root / "init").write_text(INIT)
        (self.root / "init").chmod(0o755)
        for version, folder in ("2.34", "lib64"), ("2.28", "old"):
            shutil.copytree(self.glibc(version) / "lib64", self.root / folder, symlinks=True)
        (self.root / "lib").symlink_to("lib64")
        for folder in "usr/lib64/gconv", "usr/lib/locale/C.utf8":
            shutil.copytree(self.glibc("2.34") / folder, self.root / folder)

    def make_hosts(self):
        """The two that cannot load Debian's shared SQLite get the static one, adapted as the extensions are."""
        built = BUILD / "tarball-build" / self.arch
        debian, musl = (built / f"debian/usr/lib/{self.arch}-linux-{libc}" for libc in ("gnu", "musl"))
        old = self.glibc("2.28")
        shared_musl = built / f"debian/lib/{self.arch}-linux-musl/libc.so"
        shutil.copy(shared_musl, self.root / "ld-musl.so")
        (self.root / "sqlite").mkdir()
        shutil.copy(debian / "libsqlite3.so.0", self.root / "sqlite")
        for libc, flags in {
            "glibc-2.34": [debian / "libsqlite3.so.0", "-lm", "-Wl,-rpath,/sqlite"],
            "glibc-2.28": [debian / "libsqlite3.a", built / "glibc_2_28.o", f"--sysroot={old}",
                           f"-B{old}/usr/lib64", f"-L{old}/usr/lib64", "-lm", "-ldl", "-lpthread",
                           *(f"-Wl,--defsym,{name}64={name}" for name in ("stat", "fstat", "lstat")),
                           "-Wl,--dynamic-linker,/old/ld-2.28.so,-rpath,/old,--disable-new-dtags"],
            "musl": [debian / "libsqlite3.a", built / "musl.o", f"-B{musl}", f"-L{shared_musl.parent}",
                     "-DWITH_MUSL", "-Wl,--dynamic-linker,/ld-musl.so"],
        }.items():
            run(f"{self.arch}-linux-gnu-gcc", f"--sysroot={built}/debian", f"-idirafter{built}/debian/usr/include",
                HERE / "sqlite_host.c", *flags, "-o", self.root / f"bin/{libc}-host")

    @unittest.skipUnless(GLIBCS, "needs the old versions of glibc")
    def test_the_main_job(self):
        self.make_root()
        self.make_hosts()
        output = self.boot()
        print(output)
        self.assertEqual(re.findall(r"the job ended with (\d+)", output), ["0"])

    def test_every_library_has_its_notice(self):
        notices = self.top / "share/licenses"
        sources = dict(map(str.split, (notices / "README").read_text().split("=VERSION\n")[1].splitlines()))
        for library in "libsodium.a", "libraft.so.0", *os.listdir(self.top / "lib/flotilla"):
            self.assertRegex((notices / sources[library].split("=")[0]).read_text(), "(?i)copyright")
        self.assertTrue((notices / "common-licenses/LGPL-3").exists())

    def test_each_extension_needs_its_c_library_and_nothing_else(self):
        for file, needed in ("flotilla.so", ["libpthread.so.0", "libc.so.6"]), ("musl/flotilla.so", ["libc.so"]):
            self.assertEqual(re.findall(r"\[(?!ld-linux)(.*)\]", run("readelf", "-d", self.top / "lib/sqlite3" / file)),
                             needed)

    def test_no_file_names_the_folder_of_the_build(self):
        self.assertEqual([file for file in self.top.rglob("*")
                          if file.is_file() and bytes(BUILD / "tarball-build") in file.read_bytes()], [])


@unittest.skipUnless(os.geteuid() == 0 and os.uname().machine == "x86_64", "needs root on x86-64")
class TestX86(Tarball, unittest.TestCase):
    arch = "x86_64"
    packages = "amd64", "busybox-static"

    def boot(self):
        return run("unshare", "--mount", "--net", "--pid", "--kill-child", f"--root={self.root}", "/init",
                   env={"PATH": "/usr/bin:/bin"})


class TestArm(Tarball, unittest.TestCase):
    arch = "aarch64"
    packages = "arm64", "busybox-static", "linux-image-arm64-16k/bookworm-backports"

    def boot(self):
        """With -icount the guest's clock counts instructions, so that slow emulation fires no timeouts."""
        kernel, = self.work.glob("debian/boot/vmlinuz-*")
        (self.root / "init").write_text(INIT + "poweroff -f\n")
        run("sh", "-c", "find . | cpio -o -H newc -R 0:0 >../initrd", cwd=self.root)
        output = run("qemu-system-aarch64", "-M", "virt", "-cpu", "neoverse-n1", "-m", "4G", "-nic", "none",
                     "-icount", "shift=0,sleep=off", "-nographic", "-no-reboot", "-kernel", kernel,
                     "-initrd", self.work / "initrd", "-append", "quiet panic=-1")
        self.assertRegex(output, r"KernelPageSize: +16 kB")
        return output


if __name__ == "__main__":
    main()
