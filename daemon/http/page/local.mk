# The status page; daemon/local.mk compiles it in.

web_files = daemon/http/page/page.html daemon/http/page/page.css daemon/http/page/page.js daemon/http/page/page.svg daemon/http/page/databases.js daemon/http/page/text.js \
    daemon/http/page/transactions.js
EXTRA_DIST += $(web_files)
