/* A file's permissions as a whole: its group and its access control list (acl(5)). A plain mode is a list of three
 * entries. With more, the mode's group bits are only the mask, and must not be taken for the group's rights.
 *
 * All goes by path: closing a descriptor of a database would drop the process's locks. */
#ifndef FLOTILLA_PERMS_H
#define FLOTILLA_PERMS_H

#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>

#define PERMS_MAX 128 /* entries; a longer list is read as mode 600 */
#define PERMS_PLAIN 3

/* The kernel's numbers, and its order. */
enum { PERM_OWNER = 1, PERM_USER = 2, PERM_OWN_GROUP = 4, PERM_GROUP = 8, PERM_MASK = 16, PERM_OTHER = 32 };
enum { MAY_ENTER = 1, MAY_WRITE = 2, MAY_READ = 4, MAY_USE = MAY_READ | MAY_WRITE };

struct perms
{
    uint32_t group, n;
    struct perm
    {
        uint16_t tag, bits;
        uint32_t id; /* of PERM_USER and PERM_GROUP; else UINT32_MAX */
    } of[PERMS_MAX]; /* the owner's is first */
};

static inline size_t perms_bytes(const struct perms *p)
{
    return sizeof *p - (PERMS_MAX - p->n) * sizeof p->of[0];
}

struct perms perms_of_mode(mode_t mode, gid_t group);

/* False, with errno. */
bool perms_read(const char *path, struct perms *p, struct stat *st);

/* Changes only a regular file, and follows no link. If this process may not give it to the group, no group gets the
 * rights that were meant for that one. *p is then what the file has. False, with errno: the file is not as asked. */
bool perms_write(const char *path, struct perms *p);

bool perms_equal(const struct perms *a, const struct perms *b);

/* What every member of the file's group may do, whatever other entries say about that user. */
unsigned perms_of_whole_group(const struct perms *p);

/* Those who may do all of `needed` may read; nobody else may do anything. */
void perms_to_readers(struct perms *p, unsigned needed);

#endif
