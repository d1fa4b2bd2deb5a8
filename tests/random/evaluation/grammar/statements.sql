-- Statements. Their target has the alias `a`. Keys from `fresh` on are unused, as a rule.

6* statement = {write}
2* statement = {query}
2* statement = WITH c AS ({producer}) {cte:=c}{{write}|{write}|{write}|{select_from_source}}

write = {table:={any_table}}{write_to_table}
5* write_to_table = {insert}
3* write_to_table = {upsert}
4* write_to_table = {update}
2* write_to_table = {delete}
2* write_to_table = {merge}

-- It returns a column `id`.
4* producer = {returning:=RETURNING a.id}{table:={any_table}}{{delete}|{update}|{write_to_table}}
producer = {query}

4* returning =
3* returning = RETURNING a.id, a.v, a.w
3* returning = {x:=a.id}RETURNING a.id, {watcher}
returning = RETURNING old.v, new.v{|, repeat('wide', 800)}
2* returning = RETURNING a.v AS {long_name}
5* returning if notices = {x:=a.id}RETURNING {value} AS {long_name}
-- The scanner sends a notice before the statement is planned.
long_name = a_name_that_is_longer_than_the_sixty_three_bytes_that_it_may_have

insert = {offset:={{fresh}|{fresh}|{fresh}|{fresh}|{fresh}|1|{size} - 1}}INSERT INTO {table} AS a
    {new_rows} {returning}
upsert = {offset:={0|0|1|3}}INSERT INTO {table} AS a {keyed_rows} ON CONFLICT {conflict} {returning}
3* conflict = {|(id)} DO NOTHING
3* conflict = {x:=excluded.id}(id) DO UPDATE SET v = {{value}|a.v + 1} {||WHERE {condition}}

new_rows = {keyed_rows}
new_rows = {numbered_rows}
4* keyed_rows = {x:=s.id}(id, v) SELECT {new_key}, {output} {from_source}
2* keyed_rows = {x:=s.id}(id, w, parent) SELECT {new_key}, {output}, {parent} {from_source}
3* keyed_rows if !cte = {keyed:=}(id, v) VALUES {tuples}
4* numbered_rows = {x:=s.id}(v) SELECT {output} {from_source}
2* numbered_rows = {x:=s.id}(id, v, parent) SELECT nextval('s'), {output}, {parent} {from_source}
3* numbered_rows = {whole_rows}
30* numbered_rows if windows = {whole_rows}
numbered_rows = {x:=s.id}(w) SELECT {aggregate} FROM {source} GROUP BY s.id % 3
2* numbered_rows if !cte = (v) VALUES {tuples}
numbered_rows if !cte = DEFAULT VALUES
-- Rows with all columns in their types go straight from the query's top node into the table.
whole_rows = {x:=s.id}SELECT ({nextval('s')|nextval('s')|{new_key}})::{key_type}, ({output})::int,
    ({output})::int, ({parent})::int {from_source}
from_source = FROM {source} {|||WHERE {condition}} {||{order} {limit}}
tuples = {x:={key}}{tuple}{|, {x:=7}{tuple}|, {x:=7}{tuple}, {x:={1..9}}{tuple}, {x:=10}{tuple}}
tuple if keyed = ({{new_key}|{new_key}|{new_key}|DEFAULT}, {{value}|{value}|DEFAULT})
tuple if !keyed = ({{value}|{value}|DEFAULT})
9* new_key = {x} + {offset}
new_key = 5000 + {x} + ({watcher}) % 100 * 10
parent = {{x} % 3 + 1|{x} % 3 + 1|{x} % 3 + 1|{key}|{x} % 5 + 1}

3* update if !cte = {x:=a.id}UPDATE {table} a SET {assignment} WHERE {filter} {returning}
update = {x:=a.id}UPDATE {table} a SET {assignment} FROM {source} WHERE a.id = s.id AND {filter}
    {returning}
5* assignment = v = {value}
2* assignment = v = a.v + 1, w = {{watcher}|DEFAULT}
assignment = id = {a.id + {fresh}|a.id + {fresh}|a.id - 1|a.id + 1|DEFAULT}
assignment = parent = {parent}

3* delete if !cte = {x:=a.id}DELETE FROM {table} a WHERE {filter} {returning}
delete = {x:=a.id}DELETE FROM {table} a USING {source} WHERE a.id = s.id AND {filter} {returning}

merge = {offset:={0|0|3}}MERGE INTO {table} a USING {source} ON a.id = s.id + {offset}
    {x:=a.id}{|WHEN MATCHED AND {condition} THEN {matched}} WHEN MATCHED THEN {matched}
    {||||WHEN NOT MATCHED BY SOURCE AND {condition} THEN {matched}}
    {x:=s.id}{|WHEN NOT MATCHED THEN INSERT {(v) VALUES (|(id, v) VALUES ({new_key},} {value})}
    {returning}
matched = {UPDATE SET {assignment}|UPDATE SET {assignment}|DELETE|DO NOTHING}

4* query = {table:={any_table}}{scan}
query = {x:=a.id}SELECT a.id, {value} AS v FROM t a JOIN u b ON b.id = a.id WHERE {filter}
    {order} {limit} {locking}
query = {select_from_source}
scan = {x:=a.id}SELECT a.id, {value} AS v FROM {table} a WHERE {filter} {order} {limit} {locking}
select_from_source = {x:=s.id}SELECT s.id, {output} AS v {from_source}

copy = {first:={{fresh}|{fresh}|{fresh}|4}}{stored:=}{x:=v}\copy {first} {{size}|20}
    COPY {any_table} ({id, v|id, v|v, parent|w, v}) FROM STDIN (FORMAT csv{|, ON_ERROR ignore})
    {||WHERE ({watcher}) % 4 <> 3}
copy = COPY ({producer}) TO STDOUT

-- Some of these name what does not exist.
schema_change = {x:=1}{stored:=}CREATE TABLE {place}new_{unit_number}
    (id serial PRIMARY KEY, v int {default} {|REFERENCES {place}t})
    ;; INSERT INTO new_{unit_number} SELECT FROM generate_series(1, 3) RETURNING *
schema_change = CREATE TABLE {place}new_{unit_number} (id, v) AS {query} ;; TABLE new_{unit_number}
schema_change = CREATE INDEX ON {place}t (id, {w|missing})
schema_change = DROP TABLE {|IF EXISTS} {place}new_1
-- A rewrite reads the rows in their physical order.
schema_change if small = {x:=1}{stored:=}ALTER TABLE {place}t ADD new_{unit_number} int {default}
place = {|script.|missing.}
