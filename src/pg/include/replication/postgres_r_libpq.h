/*-------------------------------------------------------------------------
 *
 * postgres_r_libpq.h
 *	  What a server sends to another one waits as an answer to its client
 *	  would.  See postgres_r_answers.h.
 *
 * src/include/replication/postgres_r_libpq.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_LIBPQ_H
#define POSTGRES_R_LIBPQ_H

/* pqcomm.c */
extern void pq_before_remote_command(void);

/* These must follow libpq-fe.h. */
#define PQsendQuery(...) (pq_before_remote_command(), PQsendQuery(__VA_ARGS__))
#define PQsendQueryParams(...) (pq_before_remote_command(), PQsendQueryParams(__VA_ARGS__))
#define PQsendQueryPrepared(...) (pq_before_remote_command(), PQsendQueryPrepared(__VA_ARGS__))
#define PQsendPrepare(...) (pq_before_remote_command(), PQsendPrepare(__VA_ARGS__))

#endif							/* POSTGRES_R_LIBPQ_H */
