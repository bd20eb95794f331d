#!/bin/sh
# Make configure and the other generated build files.
set -eu
cd "$(dirname "$0")"
autoreconf --install --warnings=all,no-obsolete,no-portability
