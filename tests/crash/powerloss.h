/* What is on disk: the model of faultfs.h's power loss, kept in memory beside
 * the real files, by path. Everything is in a process that ends soon: nothing
 * is freed. */
#ifndef CRASH_POWERLOSS_H
#define CRASH_POWERLOSS_H

#include <stddef.h>
#include <stdint.h>

struct inode;

/* All files in dir are on disk as they are. */
void disk_load(const char *dir);

/* The file of that path; made if create is set and it is not there. NULL: not
 * there, or not in the directory, or the shared memory. */
struct inode *disk_find(const char *path, bool create);
struct inode *disk_find_fd(int fd);

void disk_write(struct inode *f, const void *data, size_t n, uint64_t at);
void disk_truncate(struct inode *f, uint64_t size);

/* The data of the file, and its name; first_sync also the directory, as SQLite
 * does for a journal or WAL that it made. */
void disk_sync(struct inode *f);
/* The same, but the disk refuses it: none of that data gets there any more. */
void disk_refuse(struct inode *f);

/* All of a mapped file was stored once more. */
void disk_stored_again(struct inode *f);
void disk_unlink(const char *path);
void disk_sync_directory(void);

/* The first sector of the position file has changed in memory. */
void disk_head_changed(const void *sector);

/* Write what a power loss leaves into the new directory `out`. */
enum disk_keep { DISK_NOTHING, DISK_EVERYTHING, DISK_RANDOM };
void disk_lose(const char *out, enum disk_keep keep, uint64_t seed);

#endif
