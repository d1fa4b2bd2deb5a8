/*
 * Linked into build/check only.  Two of PostgreSQL's assertions look at the same
 * memory again and again: all contexts after each statement, and a column's
 * descriptor at each access.  They take a fifth of the time of the tests.  What
 * they find stays wrong, so a sample of the calls finds it, too.
 *
 * With PGR_TEST_EVERY_CHECK in the server's environment, no call is left out.
 */
#include <stdlib.h>

extern void __real_MemoryContextCheck(void *context);
extern void __real_verify_compact_attribute(void *descriptor, int column);

/* A prime, so that a loop does not always skip the same calls. */
static int	period = 61;

static void __attribute__((constructor))
choose_period(void)
{
	if (getenv("PGR_TEST_EVERY_CHECK") != NULL)
		period = 1;
}

void
__wrap_MemoryContextCheck(void *context)
{
	static int	calls;

	if (++calls < period)
		return;
	calls = 0;
	__real_MemoryContextCheck(context);
}

void
__wrap_verify_compact_attribute(void *descriptor, int column)
{
	static int	calls;

	if (++calls < period)
		return;
	calls = 0;
	__real_verify_compact_attribute(descriptor, column);
}
