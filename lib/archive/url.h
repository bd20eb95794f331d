/* Where an archive is:
 *
 *   file:///mnt/backup
 *   s3://bucket/path?endpoint=http://host:9000&region=eu-west-1&force-path-style=false
 *
 * Without an endpoint it is Amazon's. An endpoint may have a path, and without a scheme it is HTTPS.
 * With one the bucket is in the path of a request, unless force-path-style is false. %XX stands for a byte.
 *
 * A URL is shown in logs and in status, so one that seems to have keys in it is refused. */
#ifndef FLOTILLA_ARCHIVE_URL_H
#define FLOTILLA_ARCHIVE_URL_H

#define ARCHIVE_URL_BYTES 512

struct archive_url
{
    bool is_s3;
    char path
        [ARCHIVE_URL_BYTES]; /* a directory; or within the bucket, with no slash at either end */
    char bucket[64];
    char endpoint[256]; /* with its scheme; "": Amazon's */
    char region[64];    /* "": not given */
    bool is_path_style, is_style_given;
};

/* Returns NULL, or what is wrong. That never quotes the text. */
const char *archive_url_parse(const char *text, struct archive_url *out);

/* Takes the region and the endpoint from Amazon's environment variables, where an s3:// URL has
 * none. Afterwards it has a region. Returns NULL, or the name of a variable that is malformed. */
const char *archive_url_complete(struct archive_url *u);

#endif
