/* See group_token.h. */
#include "daemon/base/group_token.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "lib/trust/token.h"

void group_token_update(const char *dir, const struct bundle *b)
{
    const struct token t = {.role = ROLE_MONITOR, .name = TOKEN_GROUP_NAME};
    char token[TOKEN_BYTES], old[BUNDLE_BYTES_MAX], *text;

    if (token_make(&b->secrets, &t, token) != FLO_OK || asprintf(&text, "%s\n%s", token, b->authorities) < 0) {
        return;
    }
    if (dirfile_read(dir, GROUP_TOKEN_FILE, old, sizeof old) != FLO_OK || strcmp(old, text) != 0) {
        (void)dirfile_write(dir, GROUP_TOKEN_FILE, text);
    }
    free(text);
}
