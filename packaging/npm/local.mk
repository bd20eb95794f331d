# The Node package. npm builds it, with install.js.

EXTRA_DIST += package.json packaging/npm/README.md packaging/npm/index.js packaging/npm/index.d.ts packaging/npm/install.js \
    packaging/npm/plain.js
