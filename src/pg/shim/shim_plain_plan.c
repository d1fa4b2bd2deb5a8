/*
 * A copy of a running plan that can run a second time without any effect.
 *
 * Everything here is a list of what is safe.  An expression is "plain" if all
 * its nodes, functions and types are listed.  A plan is plain if its nodes are
 * listed, and if plain expressions alone decide which rows it yields, and in
 * which order.  Any other column of its output is "unknown": the copy has a
 * null in its place.
 *
 * The original is only read.  The copy shares no state with it, so parameters
 * become constants.
 */
#include "shim_guess.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/pg_aggregate.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "utils/datum.h"
#include "utils/expandeddatum.h"
#include "utils/fmgroids.h"
#include "utils/fmgrtab.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* What the expressions of one plan node can refer to. */
typedef struct Scope
{
	EState	   *estate;			/* of the original */
	List	   *initplans;		/* the SubPlanStates of the node and its ancestors */
	Bitmapset  *loop_params;	/* known parameters of nested loops in the copy */
	/* The unknown columns of its inputs. */
	Bitmapset  *outer;
	Bitmapset  *inner;
	Bitmapset  *scan;
	/* Collects the tables and indexes that the copy scans. */
	List	  **relations;

	bool		is_argument;	/* the current expression lies within another one */
	bool		is_plain;		/* everything so far was */
} Scope;

/* ---------------- expressions ---------------- */

static bool
is_time_type(Oid type)
{
	return type == DATEOID || type == TIMEOID || type == TIMETZOID ||
		type == TIMESTAMPOID || type == TIMESTAMPTZOID || type == INTERVALOID;
}

/*
 * A stable function of dates and times depends on nothing but settings and
 * now().  It may also take text, such as the name of a unit.
 */
static bool
is_of_times(Oid function)
{
	Oid		   *types;
	int			n;
	bool		has_time = false;

	get_func_signature(function, &types, &n);
	for (int i = 0; i < n; i++)
	{
		if (is_time_type(types[i]))
			has_time = true;
		else if (types[i] != TEXTOID)
			return false;
	}
	return has_time;
}

static bool
is_plain_function(Oid function)
{
	char		volatility;

	switch (function)
	{
		case F_CONCAT:
		case F_CONCAT_WS:
		case F_CURRENT_SETTING_TEXT:
		case F_CURRENT_SETTING_TEXT_BOOL:
		case F_FORMAT_TEXT:
		case F_FORMAT_TEXT_ANY:
		case F_NOW:
		case F_STATEMENT_TIMESTAMP:
		case F_TRANSACTION_TIMESTAMP:
			return true;
		case F_SATISFIES_HASH_PARTITION:
			/* It is immutable, but calls the operator classes of any table. */
			return false;
	}
	if (function > fmgr_last_builtin_oid ||
		fmgr_builtin_oid_index[function] == InvalidOidBuiltinMapping)
		return false;
	volatility = func_volatile(function);
	return volatility == PROVOLATILE_IMMUTABLE ||
		(volatility == PROVOLATILE_STABLE && is_of_times(function));
}

static bool
is_other_function(Oid function, void *context)
{
	return !is_plain_function(function);
}

/* An aggregate may be marked immutable although its functions are not. */
static bool
is_plain_aggregate(Oid function)
{
	HeapTuple	row = SearchSysCache1(AGGFNOID, ObjectIdGetDatum(function));
	Form_pg_aggregate form;
	bool		is_plain;

	if (!HeapTupleIsValid(row))
		return false;
	form = (Form_pg_aggregate) GETSTRUCT(row);
	is_plain = function < FirstGenbkiObjectId && is_plain_function(form->aggtransfn) &&
		(!OidIsValid(form->aggfinalfn) || is_plain_function(form->aggfinalfn));
	ReleaseSysCache(row);
	return is_plain;
}

/* Is the text form of a type read and written by PostgreSQL alone, with no check of a domain? */
static bool
has_plain_text(Oid type)
{
	return type < FirstGenbkiObjectId || type_is_enum(type);
}

static bool
is_known_column(const Var *var, const Scope *scope)
{
	if (var->varattno <= 0)
		return var->varattno == SelfItemPointerAttributeNumber ||
			var->varattno == TableOidAttributeNumber;
	return !bms_is_member(var->varattno,
						  var->varno == OUTER_VAR ? scope->outer :
						  var->varno == INNER_VAR ? scope->inner : scope->scan);
}

/* Is a node of an expression plain, given that its arguments are? */
static bool
is_plain_node(Node *node, const Scope *scope)
{
	switch (nodeTag(node))
	{
		case T_Var:
			return is_known_column((Var *) node, scope);
		case T_Param:
			return ((Param *) node)->paramkind == PARAM_EXEC &&
				bms_is_member(((Param *) node)->paramid, scope->loop_params);
		case T_Aggref:
			return is_plain_aggregate(((Aggref *) node)->aggfnoid);
		case T_CoerceViaIO:
			return has_plain_text(exprType(node)) &&
				has_plain_text(getBaseType(exprType((Node *) ((CoerceViaIO *) node)->arg)));
		case T_SubscriptingRef:
			return ((SubscriptingRef *) node)->refcontainertype < FirstGenbkiObjectId;
		case T_DistinctExpr:
		case T_FuncExpr:
		case T_NullIfExpr:
		case T_OpExpr:
			return !check_functions_in_node(node, is_other_function, NULL);
		case T_ScalarArrayOpExpr:
			return pgr_is_in_c(((ScalarArrayOpExpr *) node)->hashfuncid) &&
				(!OidIsValid(((ScalarArrayOpExpr *) node)->negfuncid) ||
				 is_plain_function(((ScalarArrayOpExpr *) node)->negfuncid)) &&
				!check_functions_in_node(node, is_other_function, NULL);
		case T_SQLValueFunction:
			/* Times and names.  CURRENT_SCHEMA may create the temporary schema. */
			return ((SQLValueFunction *) node)->op <= SVFOP_CURRENT_CATALOG;
		case T_RowCompareExpr:
			foreach_oid(family, ((RowCompareExpr *) node)->opfamilies)
				if (!pgr_is_inert_family(family))
					return false;
			return !check_functions_in_node(node, is_other_function, NULL);
		case T_ArrayCoerceExpr:
		case T_ArrayExpr:
		case T_BoolExpr:
		case T_BooleanTest:
		case T_CaseExpr:
		case T_CaseTestExpr:
		case T_CoalesceExpr:
		case T_Const:
		case T_MinMaxExpr:
		case T_NullTest:
		case T_RelabelType:
			return true;
		default:
			return false;
	}
}

/*
 * The result of an InitPlan may be freed, so it is copied.  What the statement
 * was given outlasts it, and may be much larger than the part that it uses.
 */
static Node *
constant_for(const Param *param, Datum value, bool is_null)
{
	Const	   *constant = makeNullConst(param->paramtype, param->paramtypmod, param->paramcollid);

	if (!is_null)
	{
		constant->constisnull = false;
		constant->constvalue = param->paramkind == PARAM_EXTERN ?
			MakeExpandedObjectReadOnly(value, false, constant->constlen) :
			datumCopy(value, constant->constbyval, constant->constlen);
	}
	return (Node *) constant;
}

/* The value of a parameter, if it has one without any work.  Otherwise the parameter itself. */
static Node *
resolved(Param *param, const Scope *scope)
{
	ParamListInfo given = scope->estate->es_param_list_info;
	int			id = param->paramid;

	if (param->paramkind == PARAM_EXTERN && given != NULL && id > 0 && id <= given->numParams)
	{
		ParamExternData room;
		ParamExternData *data = given->paramFetch != NULL ?
			given->paramFetch(given, id, true, &room) : &given->params[id - 1];

		if (data->ptype == param->paramtype)
			return constant_for(param, data->value, data->isnull);
	}
	else if (param->paramkind == PARAM_EXEC)
	{
		ParamExecData *data = &scope->estate->es_param_exec_vals[id];

		/* The original clears execPlan when it has run the InitPlan. */
		foreach_node(SubPlanState, initplan, scope->initplans)
			if (list_member_int(initplan->subplan->setParam, id) && data->execPlan == NULL)
				return constant_for(param, data->value, data->isnull);
	}
	return (Node *) param;
}

/* A copy of an expression or a list of them.  It is of no use if scope->is_plain is cleared. */
static Node *
copy_expression(Node *node, Scope *scope)
{
	bool		is_argument = scope->is_argument;
	bool		is_leaf;

	if (node == NULL || !scope->is_plain)
		return NULL;
	if (IsA(node, List) || IsA(node, TargetEntry) || IsA(node, CaseWhen) ||
		IsA(node, RangeTblFunction))
		return expression_tree_mutator(node, copy_expression, scope);

	if (IsA(node, Param))
		node = resolved((Param *) node, scope);
	else if (IsA(node, CoerceToDomain))
	{
		/* The constraints of a domain don't change a value. */
		CoerceToDomain *cast = (CoerceToDomain *) node;

		node = (Node *) makeRelabelType(cast->arg, cast->resulttype, cast->resulttypmod,
										cast->resultcollid, COERCE_IMPLICIT_CAST);
	}

	/* A built-in function of arrays, rows or ranges calls those of their elements. */
	is_leaf = IsA(node, Var) || IsA(node, Const) || IsA(node, Param);
	scope->is_plain = is_plain_node(node, scope) &&
		((is_leaf && !is_argument) || pgr_is_inert_type(exprType(node)));
	if (!scope->is_plain)
		return NULL;
	scope->is_argument = true;
	node = expression_tree_mutator(node, copy_expression, scope);
	scope->is_argument = is_argument;
	return node;
}

/* Replaces an expression that decides about rows by its copy. */
#define COPY_CONDITION(field) ((field) = (void *) copy_expression((Node *) (field), scope))

/* A copy of the expression for a column of the output, or a null if it is unknown. */
static Expr *
copy_column(Expr *original, int column, Scope *scope, Bitmapset **unknown)
{
	Node	   *node = (Node *) original;
	Scope		own = *scope;
	Node	   *copy = copy_expression(node, &own);

	if (own.is_plain)
		return (Expr *) copy;
	/* A function that returns a set decides how many rows there are. */
	scope->is_plain &= !expression_returns_set(node);
	*unknown = bms_add_member(*unknown, column);
	return (Expr *) makeNullConst(exprType(node), exprTypmod(node), exprCollation(node));
}

static List *
copy_target_list(List *entries, Scope *scope, Bitmapset **unknown)
{
	List	   *copies = NIL;

	foreach_node(TargetEntry, entry, entries)
	{
		TargetEntry *copy = flatCopyTargetEntry(entry);

		copy->expr = copy_column(entry->expr, entry->resno, scope, unknown);
		copies = lappend(copies, copy);
	}
	return copies;
}

static List *
copy_values(List *rows, Scope *scope)
{
	List	   *copies = NIL;

	foreach_node(List, row, rows)
	{
		List	   *copy = NIL;

		foreach_ptr(Expr, value, row)
			copy = lappend(copy, copy_column(value, list_length(copy) + 1, scope, &scope->scan));
		copies = lappend(copies, copy);
	}
	return copies;
}

/* ---------------- plans ---------------- */

static Plan *copy_plan(PlanState *state, Scope *parent, Bitmapset **unknown);

/* The size of a listed node; 0 for any other. */
static Size
size_of_node(const Plan *plan)
{
#define LISTED(type) case T_##type: return sizeof(type)
	switch (nodeTag(plan))
	{
			LISTED(Agg);
			LISTED(Append);
			LISTED(BitmapAnd);
			LISTED(BitmapHeapScan);
			LISTED(BitmapIndexScan);
			LISTED(BitmapOr);
			LISTED(FunctionScan);
			LISTED(Hash);
			LISTED(HashJoin);
			LISTED(IncrementalSort);
			LISTED(IndexOnlyScan);
			LISTED(IndexScan);
			LISTED(Limit);
			LISTED(Material);
			LISTED(MergeAppend);
			LISTED(MergeJoin);
			LISTED(NestLoop);
			LISTED(ProjectSet);
			LISTED(Result);
			LISTED(SeqScan);
			LISTED(Sort);
			LISTED(SubqueryScan);
			LISTED(TidScan);
			LISTED(Unique);
			LISTED(ValuesScan);
		default:
			return 0;
	}
#undef LISTED
}

/* Does a node return the rows of its child as they are, unless others change them meanwhile? */
static bool
passes_rows_on(PlanState *state)
{
	if (!IsA(state, LockRowsState))
		return IsA(state, MemoizeState);
	foreach_node(PlanRowMark, mark, ((LockRows *) state->plan)->rowMarks)
		if (mark->waitPolicy == LockWaitSkip)
			return false;
	return true;
}

/* The work of the copy is counted in the conditions of its scans and nested loops. */
static void
require_condition(List **qual)
{
	if (*qual == NIL)
		*qual = list_make1(makeBoolConst(true, false));
}

static void
scan_table(Plan *plan, PlanState *state, Scope *scope)
{
	Relation	table = ((ScanState *) state)->ss_currentRelation;

	scope->is_plain &= table->rd_tableam == GetHeapamTableAmRoutine();
	*scope->relations = lappend(*scope->relations, table);
	require_condition(&plan->qual);
}

static void
scan_index(Relation index, Scope *scope)
{
	scope->is_plain &= pgr_is_inert_index(index);
	*scope->relations = lappend(*scope->relations, index);
}

/* Checks the columns of its input by which a node sorts or groups. */
static void
compare_by(const List *input, int n, const AttrNumber *columns, const Oid *operators, Scope *scope)
{
	for (int i = 0; i < n; i++)
	{
		TargetEntry *entry = list_nth(input, columns[i] - 1);

		scope->is_plain &= !bms_is_member(columns[i], scope->outer) &&
			operators[i] < FirstGenbkiObjectId && pgr_is_inert_operator(operators[i]) &&
			pgr_is_inert_type(exprType((Node *) entry->expr));
	}
}

/* The original has states only for the children that it has not pruned at its start. */
static List *
copy_children(PlanState **states, int n, Scope *scope)
{
	List	   *copies = NIL;

	scope->is_plain &= n > 0;
	for (int i = 0; i < n; i++)
		copies = lappend(copies, copy_plan(states[i], scope, &scope->outer));
	return copies;
}

/* Copies what only this kind of node has.  Returns whether the node computes its target list. */
static bool
copy_fields(Plan *plan, PlanState *state, Scope *scope)
{
	List	   *input = outerPlan(plan) != NULL ? outerPlan(plan)->targetlist : plan->targetlist;

	switch (nodeTag(plan))
	{
		case T_Agg:
			{
				Agg		   *agg = (Agg *) plan;

				scope->is_plain &= agg->groupingSets == NIL && agg->aggsplit == AGGSPLIT_SIMPLE;
				compare_by(input, agg->numCols, agg->grpColIdx, agg->grpOperators, scope);
				/* Aggregates are numbered, so none may be left out. */
				foreach_node(TargetEntry, entry, plan->targetlist)
					if (contain_agg_clause((Node *) entry->expr))
						(void) copy_expression((Node *) entry->expr, scope);
				return true;
			}
		case T_Append:
			{
				Append	   *append = (Append *) plan;
				AppendState *original = (AppendState *) state;

				append->appendplans = copy_children(original->appendplans, original->as_nplans, scope);
				append->first_partial_plan = original->as_nplans;
				append->part_prune_index = -1;
				return false;
			}
		case T_BitmapAnd:
			((BitmapAnd *) plan)->bitmapplans =
				copy_children(((BitmapAndState *) state)->bitmapplans,
							  ((BitmapAndState *) state)->nplans, scope);
			return false;
		case T_BitmapHeapScan:
			scan_table(plan, state, scope);
			COPY_CONDITION(((BitmapHeapScan *) plan)->bitmapqualorig);
			return true;
		case T_BitmapIndexScan:
			scan_index(((BitmapIndexScanState *) state)->biss_RelationDesc, scope);
			COPY_CONDITION(((BitmapIndexScan *) plan)->indexqual);
			return false;
		case T_BitmapOr:
			((BitmapOr *) plan)->bitmapplans =
				copy_children(((BitmapOrState *) state)->bitmapplans,
							  ((BitmapOrState *) state)->nplans, scope);
			return false;
		case T_FunctionScan:
			COPY_CONDITION(((FunctionScan *) plan)->functions);
			return true;
		case T_Hash:
			COPY_CONDITION(((Hash *) plan)->hashkeys);
			return false;
		case T_HashJoin:
			foreach_oid(operator, ((HashJoin *) plan)->hashoperators)
				scope->is_plain &= pgr_is_inert_operator(operator);
			COPY_CONDITION(((HashJoin *) plan)->hashclauses);
			COPY_CONDITION(((HashJoin *) plan)->hashkeys);
			COPY_CONDITION(((Join *) plan)->joinqual);
			return true;
		case T_IncrementalSort:
		case T_Sort:
			{
				Sort	   *sort = (Sort *) plan;

				compare_by(input, sort->numCols, sort->sortColIdx, sort->sortOperators, scope);
				return false;
			}
		case T_IndexOnlyScan:
			scan_table(plan, state, scope);
			scan_index(((IndexOnlyScanState *) state)->ioss_RelationDesc, scope);
			COPY_CONDITION(((IndexOnlyScan *) plan)->indexqual);
			COPY_CONDITION(((IndexOnlyScan *) plan)->recheckqual);
			COPY_CONDITION(((IndexOnlyScan *) plan)->indexorderby);
			return true;
		case T_IndexScan:
			scan_table(plan, state, scope);
			scan_index(((IndexScanState *) state)->iss_RelationDesc, scope);
			COPY_CONDITION(((IndexScan *) plan)->indexqual);
			COPY_CONDITION(((IndexScan *) plan)->indexqualorig);
			COPY_CONDITION(((IndexScan *) plan)->indexorderby);
			COPY_CONDITION(((IndexScan *) plan)->indexorderbyorig);
			return true;
		case T_Limit:
			scope->is_plain &= ((Limit *) plan)->limitOption == LIMIT_OPTION_COUNT;
			COPY_CONDITION(((Limit *) plan)->limitOffset);
			COPY_CONDITION(((Limit *) plan)->limitCount);
			return false;
		case T_Material:
			return false;
		case T_MergeAppend:
			{
				MergeAppend *merge = (MergeAppend *) plan;
				MergeAppendState *original = (MergeAppendState *) state;

				merge->mergeplans = copy_children(original->mergeplans, original->ms_nplans, scope);
				merge->part_prune_index = -1;
				compare_by(input, merge->numCols, merge->sortColIdx, merge->sortOperators, scope);
				return false;
			}
		case T_MergeJoin:
			for (int i = 0; i < list_length(((MergeJoin *) plan)->mergeclauses); i++)
				scope->is_plain &= pgr_is_inert_family(((MergeJoin *) plan)->mergeFamilies[i]);
			COPY_CONDITION(((MergeJoin *) plan)->mergeclauses);
			COPY_CONDITION(((Join *) plan)->joinqual);
			return true;
		case T_NestLoop:
			require_condition(&((Join *) plan)->joinqual);
			COPY_CONDITION(((Join *) plan)->joinqual);
			return true;
		case T_ProjectSet:
			return true;
		case T_Result:
			COPY_CONDITION(((Result *) plan)->resconstantqual);
			return true;
		case T_SeqScan:
			scan_table(plan, state, scope);
			return true;
		case T_SubqueryScan:
			((SubqueryScan *) plan)->subplan =
				copy_plan(((SubqueryScanState *) state)->subplan, scope, &scope->scan);
			return true;
		case T_TidScan:
			scan_table(plan, state, scope);
			COPY_CONDITION(((TidScan *) plan)->tidquals);
			return true;
		case T_Unique:
			{
				Unique	   *unique = (Unique *) plan;

				compare_by(input, unique->numCols, unique->uniqColIdx, unique->uniqOperators, scope);
				return false;
			}
		case T_ValuesScan:
			((ValuesScan *) plan)->values_lists = copy_values(((ValuesScan *) plan)->values_lists, scope);
			return true;
		default:
			elog(ERROR, "unrecognized node type: %d", (int) nodeTag(plan));
	}
}

static Plan *
copy_node(PlanState *state, Scope *scope, Bitmapset **unknown)
{
	Size		size = size_of_node(state->plan);
	Plan	   *plan;
	bool		projects;

	if (passes_rows_on(state))
		return copy_plan(outerPlanState(state), scope, unknown);
	scope->is_plain = size > 0 && !state->plan->parallel_aware;
	if (!scope->is_plain)
		return NULL;
	plan = memcpy(palloc(size), state->plan, size);
	plan->initPlan = NIL;

	if (outerPlanState(state) != NULL)
		outerPlan(plan) = copy_plan(outerPlanState(state), scope, &scope->outer);
	if (IsA(plan, NestLoop))
		foreach_node(NestLoopParam, param, ((NestLoop *) plan)->nestParams)
			if (is_known_column(param->paramval, scope))
				scope->loop_params = bms_add_member(scope->loop_params, param->paramno);
	if (innerPlanState(state) != NULL)
		innerPlan(plan) = copy_plan(innerPlanState(state), scope, &scope->inner);
	if (!scope->is_plain)
		return NULL;

	projects = copy_fields(plan, state, scope);
	if (!scope->is_plain)
		return NULL;
	if (projects)
		plan->targetlist = copy_target_list(plan->targetlist, scope, unknown);
	else
		*unknown = bms_add_members(*unknown, scope->outer);
	COPY_CONDITION(plan->qual);
	return plan;
}

/* Adds the unknown columns of the copy to *unknown.  Clears parent->is_plain if there is no copy. */
static Plan *
copy_plan(PlanState *state, Scope *parent, Bitmapset **unknown)
{
	Scope		scope = {
		.estate = state->state,
		.initplans = list_concat_copy(parent->initplans, state->initPlan),
		.loop_params = bms_copy(parent->loop_params),
		.relations = parent->relations,
		.is_plain = true,
	};
	Plan	   *plan;

	if (!parent->is_plain)
		return NULL;
	check_stack_depth();
	plan = copy_node(state, &scope, unknown);
	parent->is_plain = scope.is_plain;
	return plan;
}

/*
 * A copy of the plan of a running node, with the same columns; NULL unless it
 * is plain.  "initplans" are those of the node's ancestors.  The tables and
 * indexes that it scans are added to *relations.
 */
Plan *
pgr_plain_copy(PlanState *state, List *initplans, List **relations)
{
	Scope		top = {.initplans = initplans, .relations = relations, .is_plain = true};
	Bitmapset  *unknown = NULL;
	Plan	   *plan = copy_plan(state, &top, &unknown);

	return top.is_plain ? plan : NULL;
}

/*
 * Replaces the expressions or the predicate of an index by a copy, if they are
 * plain.  Otherwise replaces them by NIL, and returns false.
 */
bool
pgr_make_plain(List **expressions)
{
	Scope		scope = {.is_plain = true};
	Node	   *copy = copy_expression((Node *) *expressions, &scope);

	*expressions = scope.is_plain ? (List *) copy : NIL;
	return scope.is_plain;
}
