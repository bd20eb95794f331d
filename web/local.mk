# The status page; daemon/local.mk compiles it in.

web_files = web/page.html web/page.css web/page.js web/page.svg web/databases.js web/text.js \
    web/transactions.js
EXTRA_DIST += $(web_files)
