/*
 * Timers on the clock of leases.  Those of timeout.c go by the time of day, and
 * an error stops them.
 */
#include "shim_guess.h"

#include <signal.h>
#include <time.h>

#include "miscadmin.h"
#include "storage/latch.h"

/* PostgreSQL uses no real-time signal.  Libraries take theirs from either end. */
#define TIMER_SIGNAL (SIGRTMIN + 11)

typedef struct Timer
{
	bool		exists;
	timer_t		id;
	void		(*volatile handler) (void);
} Timer;

static void
expired(int signal, siginfo_t *info, void *context)
{
	int			saved_errno = errno;
	const Timer *timer = info->si_value.sival_ptr;

	if (info->si_code == SI_TIMER && timer->handler != NULL)
		timer->handler();
	SetLatch(MyLatch);
	errno = saved_errno;
}

static void
set_timer(Timer *timer, int milliseconds, bool repeats)
{
	struct itimerspec times = {.it_value = {milliseconds / 1000, milliseconds % 1000 * 1000000L}};

	if (!timer->exists)
	{
		struct sigaction action = {.sa_sigaction = expired, .sa_flags = SA_SIGINFO | SA_RESTART};
		struct sigevent event = {
			.sigev_notify = SIGEV_SIGNAL,
			.sigev_signo = TIMER_SIGNAL,
			.sigev_value.sival_ptr = timer,
		};

		sigemptyset(&action.sa_mask);
		if (sigaction(TIMER_SIGNAL, &action, NULL) != 0 ||
			timer_create(CLOCK_BOOTTIME, &event, &timer->id) != 0)
			ereport(ERROR,
					errcode(ERRCODE_INSUFFICIENT_RESOURCES),
					errmsg("could not create a timer: %m"));
		timer->exists = true;
	}
	if (repeats)
		times.it_interval = times.it_value;
	if (timer_settime(timer->id, 0, &times, NULL) != 0)
		elog(ERROR, "could not set a timer: %m");
}

/* Sets the latch after this time. */
int
pgr_shim_look_again_in(int milliseconds, ErrorData **edata)
{
	static Timer timer;

	PGR_GUARD(edata, set_timer(&timer, milliseconds, false));
}

/* Has a signal handler called again and again, or with 0 no longer. */
int
pgr_shim_call_every(PgrTimer which, void (*handler) (void), int milliseconds, ErrorData **edata)
{
	static Timer timers[PGR_TIMERS];

	timers[which].handler = handler;
	PGR_GUARD(edata, set_timer(&timers[which], milliseconds, true));
}

/* Has a signal handler called once, or with 0 not at all. */
void
pgr_set_guess_timer(void (*handler) (void), int milliseconds)
{
	static Timer timer;

	timer.handler = handler;
	set_timer(&timer, milliseconds, false);
}
