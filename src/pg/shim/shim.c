/*
 * Functions for errors, logging and interrupts.
 *
 * Rust calls PostgreSQL functions that can raise an error only through
 * shim*.c.  So no longjmp ever crosses a Rust frame.  See README.md in this
 * folder.
 */
#include "shim.h"

#include <stdlib.h>

#include "miscadmin.h"
#include "utils/injection_point.h"

static char *
adopt(const char *text)
{
	char	   *copy;

	if (text == NULL)
		return NULL;
	copy = pstrdup(text);
	free(unconstify(char *, text));
	return copy;
}

/*
 * Raises an error that was made in Rust.  The strings come from malloc.  They
 * are freed here, because nothing of Rust is left on the stack.
 */
void
pgr_shim_throw(const char *sqlstate, const char *message, const char *detail,
			   const char *hint)
{
	int			code = MAKE_SQLSTATE(sqlstate[0], sqlstate[1], sqlstate[2],
									 sqlstate[3], sqlstate[4]);

	/* Nothing may be allocated here, and nothing needs to be freed. */
	if (CritSectionCount > 0)
		ereport(PANIC,
				errcode(code),
				errmsg_internal("%s", message),
				detail ? errdetail_internal("%s", detail) : 0,
				hint ? errhint("%s", hint) : 0);
	free(unconstify(char *, sqlstate));
	message = adopt(message);
	detail = adopt(detail);
	hint = adopt(hint);
	ereport(ERROR,
			errcode(code),
			errmsg_internal("%s", message),
			detail ? errdetail_internal("%s", detail) : 0,
			hint ? errhint("%s", hint) : 0);
	pg_unreachable();
}

/* Raises an error of PostgreSQL again that a guard has caught. */
void
pgr_shim_rethrow(ErrorData *edata)
{
	ReThrowError(edata);
	pg_unreachable();
}

/*
 * Logs a message with a level below ERROR.  This is guarded, because an error
 * context callback may raise an error.  Interrupts, which errfinish() would
 * serve, are held: the caller may be where nothing may end the transaction or
 * the process.
 */
int
pgr_shim_log(int level, const char *message, ErrorData **edata)
{
	Assert(level < ERROR);
	/* An error resets the holdoff count */
	PGR_GUARD(edata,
			  HOLD_INTERRUPTS();
			  ereport(level, errmsg_internal("%s", message));
			  RESUME_INTERRUPTS());
}

/* A WARNING for a client, where an error may be raised. */
int
pgr_shim_warn(const char *message, const char *detail, const char *hint, ErrorData **edata)
{
	PGR_GUARD(edata,
			  ereport(WARNING, errmsg_internal("%s", message), errdetail_internal("%s", detail),
					  errhint("%s", hint)));
}

int
pgr_shim_notice(const char *message, const char *hint, ErrorData **edata)
{
	PGR_GUARD(edata, ereport(NOTICE, errmsg_internal("%s", message), errhint("%s", hint)));
}

int
pgr_shim_check_interrupts(ErrorData **edata)
{
	PGR_GUARD(edata, CHECK_FOR_INTERRUPTS());
}

/*
 * Runs a function that either is C all the way down, or whose Rust frames own
 * nothing that must be dropped.
 */
int
pgr_shim_call(void (*function) (void *), void *argument, ErrorData **edata)
{
	PGR_GUARD(edata, function(argument));
}

/*
 * An injection point for tests.  It does nothing in a server built without
 * them.
 */
int
pgr_shim_stop_point(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, INJECTION_POINT(name, NULL));
}

/* Has a test attached anything to this injection point? */
int
pgr_shim_is_attached(const char *name, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = IS_INJECTION_POINT_ATTACHED(name));
}
