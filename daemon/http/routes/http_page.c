/* The page for browsers: the files of daemon/http/page/, which are in this program.
 *
 * Anybody may have them, for there is nothing of the cluster in them. What the page shows it
 * asks of /status, /history, /events and /databases, as any other client, with its token. */
#include <string.h>

#include "daemon/http/http_routes.h"
#include "daemon/http/page_files.h" /* made from those files, see daemon/local.mk */

static const struct page_file
{
    const char *path, *type, *text;
} files[] = {
    {"/", "text/html; charset=utf-8", page_html},
    {"/page/page.css", "text/css; charset=utf-8", page_css},
    {"/page/page.js", "text/javascript; charset=utf-8", page_js},
    {"/page/databases.js", "text/javascript; charset=utf-8", databases_js},
    {"/page/text.js", "text/javascript; charset=utf-8", text_js},
    {"/page/transactions.js", "text/javascript; charset=utf-8", transactions_js},
    {"/page/page.svg", "image/svg+xml", page_svg},
};

/* These files and this node, nothing else; and in no other page's frame. */
static const char policy[] =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/* Programs that ask for JSON at "/" get the list of paths, as they did before there was a page. */
static bool wants_json(struct MHD_Connection *c)
{
    const char *accept = MHD_lookup_connection_value(c, MHD_HEADER_KIND, MHD_HTTP_HEADER_ACCEPT);

    return accept != NULL && strstr(accept, "application/json") != NULL &&
           strstr(accept, "text/html") == NULL;
}

static enum MHD_Result send_file(struct MHD_Connection *c, const struct page_file *f)
{
    struct MHD_Response *r = MHD_create_response_from_buffer(strlen(f->text), (void *)f->text,
                                                             MHD_RESPMEM_PERSISTENT);

    if (r == NULL) {
        return MHD_NO;
    }
    MHD_add_response_header(r, MHD_HTTP_HEADER_CONTENT_TYPE, f->type);
    MHD_add_response_header(r, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    MHD_add_response_header(r, "X-Content-Type-Options", "nosniff");
    MHD_add_response_header(r, "Content-Security-Policy", policy);
    MHD_add_response_header(r, "Cross-Origin-Resource-Policy", "same-origin");
    MHD_add_response_header(r, "Referrer-Policy", "no-referrer");
    return http_send(c, MHD_HTTP_OK, r);
}

enum MHD_Result http_page(struct http_request *req, const char *path, const char *name,
                          const char *method)
{
    bool json = wants_json(req->c);

    (void)name;
    (void)method;
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        if (strcmp(path, files[i].path) == 0 && !(json && i == 0)) {
            return send_file(req->c, &files[i]);
        }
    }
    return http_reply_no_path(req->c);
}
