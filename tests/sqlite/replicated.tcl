# Read by every process of a test script, before the script: makes its databases
# replicated ones, though its SQL and its file names stay as they are.
#
# In the script's folder, NAME.db (and NAME.db2, …) is a symbolic link to a database
# in the directory of a node. What the script does to the file itself is done so:
#
#   delete, rename   the link gets a new target, a name that was never used before
#   copy, read       through SQLite's backup: the newest pages are in the WAL
#   write            in such a copy, which is restored; what is no database any more
#                    takes the place of the link. Nobody writes into a WAL
#
# SUITE_MODE  flotilla   the links lead to the node directories of the cluster that
#                        the file SUITE_FILES/current names
#             wal        … to plain files in SUITE_FILES, and each new connection
#                        sets the WAL mode: plain SQLite, to compare with. Its files
#                        are copied, read and written in the same way
#             plain      nothing is changed: the same, with a rollback journal
# SUITE_EXTENSION        the extension
# SUITE_SCRIPT           the script: the names that it ATTACHes must be links, too

if {![info exists ::suite_mode]} {
set ::suite_mode $::env(SUITE_MODE)
set ::suite_count 0
set ::suite_loaded 0
set ::suite_pattern {[A-Za-z0-9_][A-Za-z0-9_.-]*\.db[0-9]*}

# ---- The links ---------------------------------------------------------------

# The name of the link that stands for this file, or "" if none does.
proc suite_name {path} {
  set name [suite_file tail $path]
  set folder [suite_file dirname $path]
  if {[regexp "^$::suite_pattern\$" $name] && ($folder eq "." || $folder eq [pwd])} {
    return $name
  }
  return ""
}

proc suite_cluster {} {
  set f [suite_open $::env(SUITE_FILES)/current r]
  set dir [string trim [read $f]]
  suite_close $f
  return $dir
}

# A path that was never used before. A cluster holds 256 databases; before that is
# reached, run.py names the next one.
proc suite_new_path {} {
  # A busy machine uses a pid again while the cluster still runs.
  set name "t[pid][clock seconds]-[incr ::suite_count].db"
  if {$::suite_mode eq "wal"} { return $::env(SUITE_FILES)/$name }
  for {set i 0} {$i < 600} {incr i} {
    set dir [suite_cluster]
    if {[llength [glob -nocomplain -directory $dir/node1 *.db]] < 250} break
    after 100
  }
  return $dir/node[expr {$::suite_count % 3 + 1}]/$name
}

proc suite_link {name} {
  set path [suite_new_path]
  foreach end {"" -wal -shm} {
    suite_file delete $name$end
    exec ln -s $path$end $name$end
  }
}

proc suite_is_link {name} {
  expr {![catch {suite_file readlink $name}]}
}

# Before a name is opened, and after it was deleted.
proc suite_needs_link {path} {
  regsub {^file:(//)?} $path {} path
  regsub {\?.*$} $path {} path
  set name [suite_name $path]
  if {$name ne "" && ![suite_is_link $name] && ![suite_file exists $name]} {
    suite_link $name
  }
}

# A deleted WAL comes back with its database, writable as a new file is.
proc suite_deleted {path} {
  if {![regexp {^(.*)-(wal|shm)$} $path -> base end]} {
    suite_needs_link $path
  } elseif {[suite_name $base] ne "" && [suite_is_link $base] && ![suite_is_link $path]} {
    set target [suite_file readlink $base]-$end
    if {$::suite_mode eq "wal"} { suite_file delete $target }
    if {[suite_file exists $target]} { suite_file attributes $target -permissions u+w }
    exec ln -s $target $path
  }
}

# ---- What Tcl does to files ----------------------------------------------------

# True also for the plain file that stands in for a replicated one.
proc suite_replicated {path} {
  expr {[suite_name $path] ne "" && [suite_is_link $path]}
}

# The WAL of a replicated database, and the like.
proc suite_beside {path} {
  expr {[regexp -- {^(.*)-(wal|shm|journal)$} $path -> base] && [suite_replicated $base]}
}

# A backup, which may have been written into, becomes the replicated database.
proc suite_restore {from to} {
  suite_sqlite3 suitecopy $to
  suitecopy timeout 5000
  set failed [catch { suitecopy restore $from }]
  suitecopy close
  if {$failed} {
    suite_file delete $to $to-wal $to-shm
    suite_file copy $from $to
  }
}

proc suite_copy {from to} {
  # What they have is in the backup.
  if {[suite_beside $from] || [suite_beside $to]} return
  if {[suite_replicated $from]} {
    suite_file delete $to $to-wal $to-shm
    suite_sqlite3 suitecopy $from
    suitecopy backup $to
    suitecopy close
  } elseif {[suite_replicated $to]} {
    suite_link [suite_file tail $to]
    suite_restore $from $to
  } else {
    catch { set from [suite_file readlink $from] }
    if {[suite_is_link $to]} { suite_file delete $to }
    suite_file copy -force $from $to
  }
}

# As the file would be with all of its WAL in it.
proc suite_size {path} {
  suite_sqlite3 suitesize $path
  suitesize timeout 5000
  set size [expr {[suitesize eval {PRAGMA page_count}] * [suitesize eval {PRAGMA page_size}]}]
  suitesize close
  return $size
}

proc suite_wrap_files {} {
  rename file suite_file
  rename open suite_open
  proc file {command args} {
    set names $args
    while {[string match -* [lindex $names 0]]} { set names [lrange $names 1 end] }
    if {$command eq "copy" && [llength $names] == 2 && ![suite_file isdirectory [lindex $names 1]]} {
      return [suite_copy {*}$names]
    }
    set result [uplevel 1 [list suite_file $command {*}$args]]
    if {$command eq "size" && [suite_replicated $names]} { return [suite_size $names] }
    switch -- $command {
      delete { foreach name $names { suite_deleted $name } }
      rename { suite_deleted [lindex $names 0] }
    }
    return $result
  }
  proc open {name args} {
    if {[string match |* $name]} {
      set me [info nameofexec]
      set name [string map [list "$me " "$me $::env(SUITE_HOME)/replicated.tcl "] $name]
    }
    set writes [regexp {[wa+]|WR} [lindex $args 0]]
    if {$writes && [suite_beside $name]} { return [suite_open /dev/null w+] }
    if {[string match |* $name] || ![suite_replicated $name]} {
      return [uplevel 1 [list suite_open $name {*}$args]]
    }
    suite_copy $name $name.copy
    set f [suite_open $name.copy {*}$args]
    if {$writes} { set ::suite_written($f) $name }
    return $f
  }
  rename close suite_close
  proc close {f args} {
    suite_close $f {*}$args
    if {[info exists ::suite_written($f)]} {
      set name $::suite_written($f)
      unset ::suite_written($f)
      suite_restore $name.copy $name
    }
  }
}

# Also from within a VFS's callback, which our own opening of the file calls again.
proc suite_wrap_hexio {} {
  set ::suite_in_hexio 0
  rename hexio_read suite_hexio_read
  proc hexio_read {path at n} {
    if {$::suite_in_hexio} { return [string repeat 00 $n] }
    if {![suite_replicated $path]} { return [suite_hexio_read $path $at $n] }
    incr ::suite_in_hexio
    suite_copy $path suite-copy
    incr ::suite_in_hexio -1
    suite_hexio_read suite-copy $at $n
  }
  rename hexio_write suite_hexio_write
  proc hexio_write {path args} {
    if {$::suite_in_hexio || [suite_beside $path]} { return 0 }
    if {![suite_replicated $path]} { return [suite_hexio_write $path {*}$args] }
    incr ::suite_in_hexio
    suite_copy $path suite-copy
    set result [suite_hexio_write suite-copy {*}$args]
    suite_restore suite-copy $path
    incr ::suite_in_hexio -1
    return $result
  }
}

# A child process that the script starts reads this file first, as in open.
proc suite_wrap_exec {} {
  rename exec suite_exec
  proc exec {args} {
    if {[lindex $args 0] eq [info nameofexec]} {
      set args [linsert $args 1 $::env(SUITE_HOME)/replicated.tcl]
    }
    uplevel 1 [list suite_exec {*}$args]
  }
}

# ---- What SQLite does ----------------------------------------------------------

proc suite_wrap_sqlite3 {} {
  set command [expr {[info commands sqlite_orig] ne "" ? "sqlite_orig" : "sqlite3"}]
  rename $command suite_sqlite3
  proc $command {args} {
    lassign $args db path
    if {[llength $args] < 2 || [string match -* $db]} {
      return [uplevel 1 [list suite_sqlite3 {*}$args]]
    }
    suite_needs_link $path
    set result [uplevel 1 [list suite_sqlite3 {*}$args]]
    set db [uplevel 1 [list namespace which -command $db]]
    if {$::suite_mode eq "flotilla"} {
      suite_load $db
      $db timeout 0  ;# as in SQLite; the extension's own default is 5 s
    } elseif {[suite_name $path] ne ""} {
      catch { $db eval {PRAGMA journal_mode=wal} }
    }
    return $result
  }
}

# Most hosts open first, and load then, on the connection that they have; all later
# ones find it loaded.
proc suite_load {db} {
  if {$::suite_loaded} return
  set ::suite_loaded 1
  $db enable_load_extension 1
  $db eval "SELECT load_extension('$::env(SUITE_EXTENSION)')"
  $db enable_load_extension 0
}

# SQLite's layered test VFS has a wal-index of its own, which no other process sees,
# unless it is told to use the real one.
proc suite_wrap_testvfs {} {
  rename testvfs suite_testvfs
  proc testvfs {name args} { uplevel 1 [list suite_testvfs $name {*}$args -fullshm 1] }
}

# A COMMIT that ran out of memory may have succeeded, and doc/reference/sql.md says to ask.
# do_write_test looks at its table instead, so that must have the transaction by then.
proc suite_settle {call args} {
  if {[lindex $call 1] == -1 && [info level] > 1 && [lindex [info level -1] 0] eq "do_write_test"} {
    db eval {SELECT flotilla_committed(t) FROM (SELECT flotilla_last_commit() t) WHERE t NOT NULL}
  }
}

# backup.test fills two files up to the pending byte, table by table. That is a
# gigabyte here, so it gets 64 KiB instead. tester.tcl defines do_test after this file.
proc suite_wrap_do_test {call args} {
  if {[lindex $call 1] ne "do_test"} return
  trace remove execution proc leave suite_wrap_do_test
  rename do_test suite_do_test
  proc do_test {name body expected} {
    suite_do_test $name [string map {$::sqlite_pending_byte 65536} $body] $expected
  }
}

proc suite_link_all {} {
  set f [suite_open $::env(SUITE_SCRIPT) r]
  set text [read $f]
  suite_close $f
  foreach name [lsort -unique [regexp -all -inline "$::suite_pattern\\M" $text]] {
    if {[string length $name] < 40} { suite_needs_link $name }
  }
}

# Where SQLite has it in earnest: the daemons share the locks there.
proc sqlite3_test_control_pending_byte {offset} {}

if {[file tail $::env(SUITE_SCRIPT)] eq "backup.test"} {
  trace add execution proc leave suite_wrap_do_test
}
if {$::suite_mode eq "flotilla" && [info commands sqlite3_memdebug_fail] ne ""} {
  trace add execution sqlite3_memdebug_fail leave suite_settle
}
if {$::suite_mode ne "plain"} {
  suite_wrap_files
  if {[info commands hexio_read] ne ""} { suite_wrap_hexio }
  if {[info commands testvfs] ne ""} { suite_wrap_testvfs }
  suite_wrap_exec
  suite_wrap_sqlite3
  suite_link_all
}
if {$::argv0 eq "$::env(SUITE_HOME)/replicated.tcl"} {
  set argv0 [lindex $argv 0]
  set argv [lrange $argv 1 end]
  source $argv0
}
}
