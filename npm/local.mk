# The Node package. npm builds it, with install.js.

EXTRA_DIST += package.json npm/README.md npm/index.js npm/index.d.ts npm/install.js
