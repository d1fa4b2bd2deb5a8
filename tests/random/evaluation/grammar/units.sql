-- What the subject sends. `block` is set after BEGIN, and `alone` if there is no rival.
-- `single` is set if the script may have only one statement that scans a table.

12* unit if !pause = {statement}
3* unit if !pause = {parameter:=$1}\extended {1..5} {0|0|0|1|2} {statement}
2* unit if !pause = {copy}
2* unit if !pause !single = {parameter:=$1}PREPARE prepared_{unit_number}(int) AS {statement}
    ;; EXECUTE prepared_{unit_number}({1..5}) ;; {|EXECUTE prepared_{unit_number}({1..5})}
unit if !pause !single = {statement}; {statement}
4* unit if !single = {routine}
3* unit if !single = {held_cursor}
4* unit if block !pause !single = {cursor}
unit if block !pause !single = SAVEPOINT a ;; {statement} ;; ROLLBACK TO a
2* unit if alone !single = {schema_change}

cursor = {table:={any_table}}DECLARE cursor_{unit_number} CURSOR FOR {{scan}|{scan}|{query}}
    ;; {fetch} ;; {fetch} ;; {||{change_current}} ;; {|{fetch}} ;; {|CLOSE cursor_{unit_number}}
fetch = {FETCH|FETCH|FETCH|MOVE} {0|0|1|1|2|ALL} cursor_{unit_number}
change_current = {x:=a.id}{UPDATE {table} a SET v = {value}|DELETE FROM {table} a}
    WHERE CURRENT OF cursor_{unit_number}

held_cursor = {declare_held} ;; {held:=}{|{fetch}} ;; {routine} ;; FETCH ALL cursor_{unit_number}
declare_held = {locking:=}DECLARE cursor_{unit_number} CURSOR WITH HOLD FOR {query}

-- `pause` is set if the routine has the gate between two of its statements.
4* routine = \setup CREATE FUNCTION routine_{unit_number}(n bigint) RETURNS bigint LANGUAGE plpgsql
    AS $$ DECLARE {variables} BEGIN {actions} RETURN n; END $$
    ;; {SELECT routine_{unit_number}({key})|\extended {key} 0 SELECT routine_{unit_number}($1)}
    ;; {||SELECT routine_{unit_number}({1..5})}
routine = DO $$ DECLARE n bigint := {key}; {variables} BEGIN {actions} END $$
routine if alone !block = DO $$ DECLARE n bigint := {key}; {variables} BEGIN
    {actions} {COMMIT|ROLLBACK}; {actions} END $$
variables = r record; k refcursor; held refcursor := 'cursor_{unit_number}';
actions = {parameter:=n}{from_held} {action} {|{action}} {stop} {|{action}} {|{report}}
from_held if !held =
from_held if held = {FETCH held INTO n|FETCH held INTO n|MOVE held};
stop if !pause =
stop if pause = PERFORM gate_volatile(99);
report = {x:=n}RAISE NOTICE 'found %, value %', found, {value};

4* action = {returning:=}{write};
4* action = {x:=n}{keyed_action};
8* action if pause = {x:=n}{keyed_action};
action = {table:={any_table}}FOR r IN {{scan}|{producer}} LOOP {x:=r.id}{keyed_action};
    {|EXIT WHEN r.id >= {2..4};} END LOOP;
action = OPEN k FOR {query}; {|MOVE FORWARD 0 FROM k;} FETCH k INTO r; {x:=r.id}{keyed_action};
    {|MOVE k;} CLOSE k;
action = {x:=n}IF {subquery_condition} THEN {keyed_action}; END IF;
action = {parameter:=$1}EXECUTE $sql$ {statement} $sql$ USING n;
-- A handler releases locks. A rival that waits for them would race with the rest of the routine.
action if !gate = BEGIN {action} {|RAISE 'undone';} EXCEPTION WHEN OTHERS THEN
    RAISE NOTICE 'caught %: %', SQLSTATE, SQLERRM; END;

2* keyed_action = PERFORM FROM t WHERE id = {x} {locking}
2* keyed_action = UPDATE {any_table} a SET v = {{value}|a.v + 1} WHERE id = {x}
keyed_action = DELETE FROM {any_table} WHERE id = {x}
keyed_action = INSERT INTO {any_table} (v) VALUES ({value})
3* keyed_action = INSERT INTO t AS a (id, v) VALUES ({x}, {value}) ON CONFLICT (id)
    DO {NOTHING|NOTHING|UPDATE SET v = a.v + 1}

-- How the subject's session begins.
prelude = SET harness.last = 0; SET harness.clock = 0; SET harness.stop = {1..4};
    SELECT setseed(0.5); {|SELECT nextval('s');|SELECT nextval('s');|SELECT nextval('s');}
    {||SET plan_cache_mode = force_generic_plan;}
    {|||SET enable_{hashjoin|nestloop|sort|hashagg|material} = off;} {isolation}
12* isolation =
2* isolation = SET default_transaction_isolation = 'repeatable read';
isolation if alone = SET default_transaction_isolation = serializable;
