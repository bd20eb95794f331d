/* A database at one moment, whose pages are read one at a time. */
#ifndef FLOTILLA_PAGE_SOURCE_H
#define FLOTILLA_PAGE_SOURCE_H

#include <sqlite3.h>
#include <stdint.h>

/* Zeroed, it is an empty database. */
struct page_source
{
    /* pgno is from 1 to n_pages. After an error, the source's owner has the reason. */
    int (*read)(void *data, uint32_t pgno, uint8_t *page);
    void *data;
    uint32_t page_size, n_pages;
};

/* Open a read-only connection to the source, which must not change until that is closed. Returns
 * SQLite's code; *db is to be closed after an error, too. */
int page_source_connect(const struct page_source *source, sqlite3 **db);

/* Before the first connection: open temporary files through this VFS instead of the default one. */
void page_source_set_temp_vfs(const char *name);

#endif
