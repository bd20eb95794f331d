#include "lib/archive/system_ca.h"

#include <unistd.h>

void system_ca_use(CURL *c)
{
    static const char *const files[] = {
        "/etc/pki/tls/certs/ca-bundle.crt",                  /* Red Hat, Amazon */
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", /* Fedora */
        "/etc/ssl/ca-bundle.pem",                            /* SUSE */
        "/etc/ssl/cert.pem",
    };
    char *built_in = NULL;

    curl_easy_getinfo(c, CURLINFO_CAINFO, &built_in);
    if (built_in == NULL || access(built_in, F_OK) == 0) {
        return;
    }
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        if (access(files[i], R_OK) == 0) {
            curl_easy_setopt(c, CURLOPT_CAINFO, files[i]);
            return;
        }
    }
}
