# The flotilla command, the npm package and the benchmarks' programs.

CLI_TESTS = tests/cli/test_load.py tests/cli/test_peers.py tests/cli/test_cli.py tests/cli/test_large.py \
    tests/cli/test_npm.py tests/cli/test_compare.py tests/cli/test_watch.py tests/cli/test_width.py
EXTRA_DIST += tests/cli
