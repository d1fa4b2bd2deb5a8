-- Expressions of `x`, which is an integer of the current row. `stored` is set where PostgreSQL
-- allows no subquery.

volatility = {volatile|stable|stable|immutable}
number = {1..5}
number if parameter = {parameter}

3* plain = {x}
2* plain = {x} + {number}
plain = {x} % 3
plain = {number}

value = {plain}
value = {watcher}

-- What depends on the moment of its evaluation, or leaves a trace of it.
watcher = {plain}
6* watcher if notices = say_{volatility}({x})
watcher if notices = say_{volatility}({watcher})
4* watcher if traps = 12 / ({x} - {2..6})
2* watcher if traps = (CASE WHEN {x} = {2..6} THEN 'x' ELSE '1' END)::int
2* watcher if traps = refuse_{volatility}({x} + {0..3})
3* watcher if sequences = nextval('s')
watcher if sequences = {currval('s')|lastval()}
4* watcher if sequences = {current|current|last}_number_{volatility}({x})
watcher if sequences = {next_number_{volatility}({x})|setval('s', 4000 + {x} % 100 * 10)}
3* watcher if settings = current_setting('harness.last')::int
2* watcher if settings = recall_{volatility}({x})
3* watcher if settings = remember_{volatility}({x})
watcher if settings = set_config('harness.last', ({x} % 100)::text, {true|false})::int
5* watcher if rows = digest_{volatile|{volatility}}({x})
3* watcher if rows = trace_{volatility}({x})
5* watcher if random = random(0, 99)
2* watcher if locks = lock_row({x} + {0..2})
watcher if locks !stored = change_row({x} + {0..2})
3* watcher if locks !stored = {outer:={x}}{x:=q.id}(SELECT {value} FROM {any_table} q
    WHERE q.id >= {outer} ORDER BY q.id LIMIT 1 {locking})
4* watcher if gate = gate_{volatile|stable}({x})

-- What a trigger does, so that the watchers of later rows see it.
2* effect = {watcher}
4* effect if settings = remember_volatile({x})
2* effect if sequences = nextval('s')
2* effect if rows = trace_volatile({watcher})

aggregate = {count|max|sum}({value})
2* aggregate if notices = say_sum({x})
3* aggregate if rows = {digest|digest|trace}_sum({x})
aggregate if settings = remember_sum({x})
aggregate if sequences = next_number_sum({x})

window = {row_number()|rank()|lag({value})|{aggregate}|{aggregate}} OVER ({frame})
frame = {|PARTITION BY {x} % 2} ORDER BY {x} {|DESC} {||ROWS 1 PRECEDING}

-- An entry of a select list.
3* output = {value}
output = {window}
3* output if windows = {window}

-- Every scan of a table has a range of keys, so that it can use the primary key.
3* range = {x} > 0
range = {x} = {{key}|{number}}
range = {x} <= {number} + 2
range = {x} BETWEEN {1..3} AND {size}
range = {x} {IN ({keys})|= ANY (ARRAY[{keys}])}
keys = {1, 2, 3|2, 4, 6, 8|5, 3, 1|{key}, 7|{number}, {number}, {number}|1, 2, 3, 4, 5, 6}

3* filter = {range}
2* filter = {range} AND {condition}
2* filter if locks = {range} AND {subquery_condition}
filter if traps = {range} AND {subquery_condition}
condition = {x} % 2 = {0|1}
4* condition = ({watcher}) {>= -20|>= -20|% 3 <> 0}
condition = {subquery_condition}
2* subquery_condition = {outer:={x}}{x:=q.id}{|||NOT} EXISTS (SELECT FROM {any_table} q
    WHERE {range} {|AND ({watcher}) >= -20|AND ({watcher}) >= -20} {||AND q.id >= {outer}}
    {locking})
subquery_condition = {x} IN ({x:=q.id}SELECT q.id FROM {any_table} q WHERE {filter} {order} {limit}
    {locking})

order = {||ORDER BY {x}|ORDER BY {x} DESC|ORDER BY ({watcher}) + 0, {x}}
limit = {|||LIMIT {number}|LIMIT {0..3} OFFSET {0..2}}
strength = {UPDATE|UPDATE|UPDATE|NO KEY UPDATE|SHARE|KEY SHARE}
locking = FOR {strength} {||||SKIP LOCKED|SKIP LOCKED|NOWAIT}
any_table = {t|t|t|u}

-- A relation `s` with a column `id`.
4* source = generate_series({1|1|{number}}, {size}) s(id)
source = (VALUES (1), ({number} + 1), ({4..7})) s(id)
source = unnest(ARRAY[{keys}]) s(id)
2* source = {x:=b.id}(SELECT b.id FROM {any_table} b WHERE {filter}) s
2* source = {x:=b.id}(SELECT b.id FROM {any_table} b WHERE {filter} {order} {limit} {locking}) s
source = {x:=g}(SELECT ({output})::int FROM generate_series(1, {size}) g {order} {limit}) s(id)
source = {x:=b.id}(SELECT max(b.id) FROM {any_table} b WHERE {filter} GROUP BY b.id % 4
    {|HAVING {aggregate} >= 0}) s(id)
source = {x:=b.id}(SELECT b.id FROM t b {JOIN|LEFT JOIN} u ON u.id = b.id WHERE {filter}
    {|UNION ALL SELECT 9}) s
60* source if cte = {{cte}|{cte}|(SELECT id FROM {cte} LIMIT {number})} s
