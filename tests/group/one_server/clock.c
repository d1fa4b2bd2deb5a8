/* Makes the clock of a server AHEAD seconds fast, by LD_PRELOAD.  PostgreSQL reads it with this function. */
#include <sys/time.h>
#include <time.h>

int
gettimeofday(struct timeval *time, void *zone)
{
	struct timespec right;

	clock_gettime(CLOCK_REALTIME, &right);
	time->tv_sec = right.tv_sec + AHEAD;
	time->tv_usec = right.tv_nsec / 1000;
	return 0;
}
