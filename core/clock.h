/* Time that no clock setting changes, the time of day, and a pause. */
#ifndef FLOTILLA_CLOCK_H
#define FLOTILLA_CLOCK_H

#include <stdint.h>

uint64_t now_ms(void);
int64_t uptime_us(void); /* the same, finer; one clock for all processes of a machine */
int64_t wall_us(void); /* since 1970 */
void sleep_ms(unsigned ms);

#endif
