#!/bin/sh
# What an ordinary user does with the tarball, in the root that test_tarball.py makes.
set -eux
top=$(echo /some/where/flotilla-*)
extension=$top/lib/sqlite3/flotilla
mkdir bin archive
ln -s "$top/bin/flotilla" bin/
export PATH="$PWD/bin:$PATH"
trap '[ $? = 0 ] || tail -n 15 run/node*/*.log' EXIT

start() { FLOTILLA_ARCHIVE=file://$PWD/archive FLOTILLA_ARCHIVE_RECIPIENTS=none FLOTILLA_MIN_FREE=1M flotilla cluster start --proxied --timeout 120; }
value() { flotilla sql "${2:-app}" -o csv "$1" | tail -n 1 | tr -d '\r'; }
on_node() { glibc-2.34-host "run/node$1/app.db" "$extension" "$2"; }
write_with_each_libc() {
    on_node 2 "INSERT INTO t VALUES ('glibc 2.34')"
    glibc-2.28-host run/node2/app.db "$extension" "INSERT INTO t VALUES (randomblob(300000))"
    musl-host run/node2/app.db "$top/lib/sqlite3/musl/flotilla" "INSERT INTO t VALUES (randomblob(300000))"
}

: Every way to write
flotilla --version
start
musl-host run/node1/app.db "$top/lib/sqlite3/musl/flotilla" 'CREATE TABLE t(x)'
flotilla sql app "INSERT INTO t VALUES ('http')"
write_with_each_libc
flotilla run --how=extension -- glibc-2.34-host run/node3/app.db '' "INSERT INTO t VALUES ('preloaded')"
flotilla run --how=seccomp -- glibc-2.34-host run/node3/app.db '' "INSERT INTO t VALUES ('seccomp')"
[ "$(value 'SELECT count(*) FROM t')" = 6 ]

: Group commit puts several transactions into one log entry
before=$(on_node 1 'SELECT commit_index FROM flotilla_status')
set +x
for _ in $(seq 8); do on_node 1 "$(seq 50 | sed 's/.*/INSERT INTO t VALUES (&);/')" & done
wait
set -x
[ $(($(on_node 1 'SELECT commit_index FROM flotilla_status') - before)) -lt 400 ]

: Applications write on when their daemon is killed
kill -KILL "$(cat run/node2/*.pid)"
write_with_each_libc
start
[ "$(value 'SELECT count(*) FROM t')" = 409 ]

: Encodings, the locale and the authorities are those of this system
printf '\377\376x\0\n\0\344\0\n\0' >utf16.csv
flotilla sql app '.import utf16.csv sheet'
flotilla sql app -o box 'SELECT x FROM sheet' | grep '│ ä │'
token=$(flotilla token read reader)
over_https() { (cd / && FLOTILLA_TOKEN=$token flotilla sql app --nodes https://127.0.0.1:7401 'SELECT 1'); }
if over_https; then exit 1; fi
sed -n '/BEGIN CERT/,/END CERT/p' run/authority.pem >/etc/pki/tls/certs/ca-bundle.crt
over_https

: Backup, import and the archive
flotilla backup app copy.db
flotilla import copy.db copy --dir run/node1
[ "$(value 'SELECT count(*) FROM t' copy)" = 409 ]
timeout 120 sh -c 'until find archive -name "*.ltx" | grep -q .; do sleep 1; done'

: An undo tells rows with changed keys apart, by hashes that the compiler must not break
flotilla sql app "CREATE TABLE k(name TEXT PRIMARY KEY, n); INSERT INTO k VALUES ('a', 1), ('b', 2)"
mistake=$(on_node 1 'UPDATE k SET name = upper(name), n = -n; SELECT flotilla_position()')
on_node 1 "UPDATE k SET n = 3 WHERE name = 'A'"
flotilla undo app "${mistake%:*}" --skip-conflicts --yes
[ "$(value "SELECT group_concat(name || n, '') FROM (SELECT * FROM k ORDER BY name)")" = A3b2 ]

: Kills under load lose nothing
flotilla storm --count 200 --concurrency 2 --rate 20 --chaos --faults kill --kill-interval 4
flotilla verify --pages
flotilla cluster stop
