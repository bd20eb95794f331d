/* lib/archive/age.h for files of any size, to compare it with age itself:
 *
 *   age_file -r RECIPIENTS FROM TO
 *   age_file -i KEY-FILE FROM TO */
#include <fcntl.h>
#include <sodium.h>

#include "lib/archive/age.h"
#include "lib/base/error.h"
#include "lib/base/moment.h"

int main(int argc, char **argv)
{
    struct age_identities ids = {};
    struct age_note note = {};
    char why[MOMENT_WHY_BYTES];
    int from, to;

    if (argc != 5 || sodium_init() < 0) {
        return 2;
    }
    from = open(argv[3], O_RDONLY | O_CLOEXEC);
    to = open(argv[4], O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (strcmp(argv[1], "-r") == 0) {
        return age_recipients_parse(argv[2], &note.to) != nullptr || age_encrypt(from, to, &note) != FLO_OK;
    }
    return age_identities_read(&ids, argv[2], why) != FLO_OK || age_decrypt(from, to, &ids) != FLO_OK;
}
