# Example SQL and golden files.

sqldir = $(pkgdatadir)
dist_sql_DATA = sql/kv.sql
EXTRA_DIST += sql/golden sql/quickstart.sql
