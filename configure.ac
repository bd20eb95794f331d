dnl Flotilla: a replicated SQLite. See README.md.
AC_PREREQ([2.69])
dnl The version is set in package.json, because npm can read it from nowhere else.
AC_INIT([flotilla], m4_bregexp(m4_quote(m4_include([package.json])), ["version": "\([^"]*\)"], [\1]))
AC_CONFIG_SRCDIR([lib/replica/replica.h])
AC_CONFIG_AUX_DIR([build-aux])
AM_INIT_AUTOMAKE([foreign subdir-objects tar-ustar -Wall -Wno-portability])
AM_SILENT_RULES([yes])

dnl Debian 12 and 13 have no GCC 16, but they have clang 22.
CC=`"$srcdir/build-aux/compiler" ${CC:+"$CC"}` ||
  AC_MSG_ERROR([Flotilla needs GCC 16, clang 22 or a later one. Name it in CC;
on Debian, build-aux/install-packages installs one.])
AC_PROG_CC
AM_PROG_AR
AC_PROG_RANLIB
PKG_PROG_PKG_CONFIG

dnl ---- Options -------------------------------------------------------------

AC_ARG_ENABLE([sanitize],
  [AS_HELP_STRING([--enable-sanitize],
    [build everything, the extension too, with the address and undefined
     behaviour sanitizers (gcc)])],
  [], [enable_sanitize=no])
AC_ARG_ENABLE([werror],
  [AS_HELP_STRING([--enable-werror], [turn warnings into errors])],
  [], [enable_werror=no])
AM_CONDITIONAL([SANITIZE], [test "$enable_sanitize" = yes])

dnl FLO_CHECK_FLAG(VARIABLE, FLAG): append FLAG to VARIABLE if the compiler
dnl takes it without a warning.
AC_DEFUN([FLO_CHECK_FLAG], [
  AC_MSG_CHECKING([whether $CC accepts $2])
  flo_save_CFLAGS=$CFLAGS
  CFLAGS="$CFLAGS -Werror $2"
  AC_LINK_IFELSE([AC_LANG_PROGRAM()],
    [AC_MSG_RESULT([yes]); $1="$$1 $2"],
    [AC_MSG_RESULT([no])])
  CFLAGS=$flo_save_CFLAGS
])

WARN_CFLAGS=
m4_foreach_w([flag],
  [-Wall -Wextra -Wshadow -Wstrict-prototypes -Wmissing-prototypes
   -Wpointer-arith -Wwrite-strings -Wformat=2],
  [FLO_CHECK_FLAG([WARN_CFLAGS], flag)])
AS_IF([test "$enable_werror" = yes], [WARN_CFLAGS="$WARN_CFLAGS -Werror"])
AC_SUBST([WARN_CFLAGS])

SANITIZE_CFLAGS=
AS_IF([test "$enable_sanitize" = yes], [
  FLO_CHECK_FLAG([SANITIZE_CFLAGS],
    [-fsanitize=address,undefined -fno-sanitize-recover=undefined -fno-omit-frame-pointer])
  AS_IF([test -z "$SANITIZE_CFLAGS"],
    [AC_MSG_ERROR([--enable-sanitize: $CC has no address and undefined sanitizers])])
  # A host program that is not sanitized needs the runtime loaded first. The
  # C++ runtime goes with it, or a library that throws ends the program.
  SANITIZE_PRELOAD=`$CC -print-file-name=libasan.so`
])
AC_SUBST([SANITIZE_CFLAGS])
AC_SUBST([SANITIZE_PRELOAD])

dnl ---- What it needs -------------------------------------------------------

dnl packaging/debian/control names the same versions.
dnl FLO_NEED(PREFIX, MODULE, [VERSION]): notes what is missing, so that one run names all of it.
flo_missing=
flo_lacks() { flo_missing="$flo_missing$as_nl  $1"; }
AC_DEFUN([FLO_NEED], [PKG_CHECK_MODULES([$1], [$2[]m4_ifval([$3], [ >= $3])], [], [
  AS_IF([flo_found=`$PKG_CONFIG --modversion $2 2>/dev/null`],
    [flo_found="found $flo_found"], [flo_found="not found"])
  flo_lacks "$2[]m4_ifval([$3], [ $3 or later]): $flo_found"])])
AS_IF([test -z "$PKG_CONFIG"], [AC_MSG_ERROR([pkg-config not found; install it, or pkgconf])])

dnl 0.15 can lose acknowledged entries; 0.22.0 has another interface, and a double free.
FLO_NEED([RAFT], [raft], [0.22.1])
FLO_NEED([UV], [libuv], [1.44])
FLO_NEED([SQLITE], [sqlite3], [3.37])
FLO_NEED([XXHASH], [libxxhash], [0.8])
FLO_NEED([LZ4], [liblz4])
dnl For MHD_HTTP_CONTENT_TOO_LARGE.
FLO_NEED([MHD], [libmicrohttpd], [0.9.74])
dnl For json_object_update_new().
FLO_NEED([JANSSON], [jansson], [2.13])
FLO_NEED([CONFIG], [libconfig])
FLO_NEED([GNUTLS], [gnutls], [3.7])
FLO_NEED([CURL], [libcurl], [7.88])
FLO_NEED([EXPAT], [expat])
FLO_NEED([SODIUM], [libsodium], [1.0.18])
dnl The extension has its own copy: a host program may bring another, or none.
AC_SUBST([SODIUM_STATIC], ["`$PKG_CONFIG --variable=libdir libsodium 2>/dev/null`/libsodium.a"])
AS_IF([test ! -f "$SODIUM_STATIC"], [flo_lacks "libsodium.a, the static library: not found"])

AS_IF([test -n "$flo_missing"], [AC_MSG_ERROR([these libraries are missing or too old:$flo_missing
Install their development packages; on Debian, build-aux/install-packages does that.
If your distribution's are too old, build the tarball in a Debian 12 container, or build
those libraries yourself and set PKG_CONFIG_PATH. doc/guides/install.md has the steps for both.])])

dnl The prompt of `flotilla sql` can then edit lines; readline's licence is not ours.
PKG_CHECK_MODULES([EDIT], [libedit],
  [EDIT_CPPFLAGS="-DHAVE_LIBEDIT $EDIT_CFLAGS"],
  [AC_MSG_NOTICE([no libedit: the prompt of 'flotilla sql' has no history and no completion])])
AC_SUBST([EDIT_CPPFLAGS])

dnl Only the tests need it.
PKG_CHECK_MODULES([CMOCKA], [cmocka >= 1.1], [],
  [AC_MSG_NOTICE([no cmocka, so 'make check' will fail: run build-aux/install-packages --tests])])

dnl Only tests/bench/peers has a use for these: the server of one peer, and the
dnl protocol of another. The product neither needs nor uses them.
PKG_CHECK_MODULES([NGHTTP2], [libnghttp2], [have_nghttp2=yes], [have_nghttp2=no])
AM_CONDITIONAL([HAVE_NGHTTP2], [test "$have_nghttp2" = yes])
PKG_CHECK_MODULES([LIBPQ], [libpq], [have_libpq=yes], [have_libpq=no])
AM_CONDITIONAL([HAVE_LIBPQ], [test "$have_libpq" = yes])
PKG_CHECK_MODULES([DQLITE], [dqlite], [have_dqlite=yes], [have_dqlite=no])
AM_CONDITIONAL([HAVE_DQLITE], [test "$have_dqlite" = yes])

dnl The tests load the extension into Python's sqlite3, which a Python that was
dnl built by hand often cannot: the system's own is looked for first.
AC_PATH_PROG([PYTHON3], [python3], [python3], [/usr/bin:$PATH])

flo_raft=`$PKG_CONFIG --modversion raft`
flo_sqlite=`$PKG_CONFIG --modversion sqlite3`
AC_CONFIG_FILES([Makefile])
AC_OUTPUT

AC_MSG_NOTICE([flotilla $PACKAGE_VERSION with raft $flo_raft, sqlite3 $flo_sqlite; sanitize: $enable_sanitize, werror: $enable_werror])
