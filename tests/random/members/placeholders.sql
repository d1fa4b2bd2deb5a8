-- What the placeholders of templates stand for. A query gives the candidates, and its placeholder has one value in a template.
-- Any other definition is expanded anew wherever it stands.

-- Objects in schema "harness" belong to the test, and no template changes them.
ours = NOT IN (SELECT oid FROM pg_namespace WHERE nspname = 'harness' OR nspname LIKE 'pg\_%')
relations = oid::regclass FROM pg_class WHERE oid >= 16384 AND relnamespace {ours} AND relkind
attributes = quote_ident(attname) FROM pg_attribute WHERE attnum > 0 AND NOT attisdropped AND attrelid
types = oid::regtype FROM pg_type WHERE oid >= 16384 AND typnamespace {ours} AND typtype
routines = oid::regproc FROM pg_proc WHERE oid >= 16384 AND pronamespace {ours} AND prokind

table = SELECT {relations} IN ('r', 'p')
other_table = SELECT {relations} IN ('r', 'p') AND oid <> '{table}'::regclass
-- REINDEX of an invalid index concerns all members.
valid_table = SELECT '{table}' WHERE NOT EXISTS (SELECT FROM pg_index WHERE NOT indisvalid AND indexrelid::regclass::text !~ '_cc(new|old)'
    AND (indrelid = '{table}'::regclass OR indrelid IN (SELECT relid FROM pg_partition_tree('{table}'))))
unlogged = SELECT {relations} = 'r' AND relpersistence = 'u'
partitioned = SELECT {relations} = 'p'
partition = SELECT inhrelid::regclass FROM pg_inherits WHERE inhparent = '{partitioned}'::regclass
parent = SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = '{table}'::regclass
view = SELECT {relations} = 'v'
matview = SELECT {relations} = 'm'
sequence = SELECT {relations} = 'S'
foreign_table = SELECT {relations} = 'f'
index = SELECT indexrelid::regclass FROM pg_index WHERE indrelid = '{table}'::regclass AND indisvalid
any_index = SELECT indexrelid::regclass FROM pg_index WHERE indrelid = '{table}'::regclass
index_name = SELECT relname FROM pg_class WHERE oid = '{index}'::regclass
constraint = SELECT conname FROM pg_constraint WHERE conrelid = '{table}'::regclass
foreign_key = SELECT conname FROM pg_constraint WHERE conrelid = '{table}'::regclass AND contype = 'f'
trigger = SELECT tgname FROM pg_trigger WHERE tgrelid = '{table}'::regclass AND NOT tgisinternal
rule = SELECT rulename FROM pg_rewrite WHERE ev_class = '{table}'::regclass
policy = SELECT polname FROM pg_policy WHERE polrelid = '{table}'::regclass

-- Columns "s1", "s2", ... hold values of sequences. No result may depend on these.
column = SELECT {attributes} = '{table}'::regclass AND attname !~ '^(id|s\d+)$'
serial = SELECT {attributes} = '{table}'::regclass AND attname ~ '^s\d+$'
generated = SELECT {attributes} = '{table}'::regclass AND attgenerated <> ''
readable = SELECT harness.readable('{table}')
-- Values are expressions of an integer "g".
value = SELECT harness.value(atttypid) FROM pg_attribute WHERE attrelid = '{table}'::regclass AND attname = '{column}'
rows = SELECT harness.rows('{table}')
unlogged_rows = SELECT harness.rows('{unlogged}')
first = SELECT {1..380}
series = generate_series({first}, {first} + {0..19}) g
some = id % {2..5} = {0..1}
bounds = FOR VALUES FROM ({first}) TO ({first} + {5..60})
type = {int|int|int8|text|text|varchar(20)|numeric|bool|timestamptz|jsonb|bytea|int[]|int4range|{enum}|{composite}|{domain}}
new_type = SELECT '{type}'
new_value = SELECT regexp_replace(harness.value('{new_type}'::regtype), '\mg\M', 'id', 'g')
cascade = {|CASCADE|CASCADE}
-- Member 3 lacks "warm".
tablespace = {cold|cold|warm|pg_default}

enum = SELECT {types} = 'e'
label = SELECT enumlabel FROM pg_enum WHERE enumtypid = '{enum}'::regtype
domain = SELECT {types} = 'd'
domain_constraint = SELECT conname FROM pg_constraint WHERE contypid = '{domain}'::regtype
range = SELECT {types} = 'r'
composite = SELECT {relations} = 'c'
attribute = SELECT {attributes} = '{composite}'::regclass AND attname <> 'id'
function = SELECT {routines} = 'f' AND proargtypes = '23' AND prorettype = 23
procedure = SELECT {routines} = 'p'
aggregate = SELECT {routines} = 'a' AND proargtypes = '23'
schema = SELECT nspname FROM pg_namespace WHERE nspname ~ '^n\d+$'
role = SELECT quote_ident(rolname) FROM pg_authid WHERE oid >= 16384 AND rolname !~ '^(past|kept)_'
other_role = SELECT rolname FROM pg_authid WHERE oid >= 16384 AND rolname <> '{role}'
moved = {OWNER TO {role}|SET SCHEMA {{schema}|public}}
collation = SELECT oid::regcollation FROM pg_collation WHERE oid >= 16384 AND collname ~ '^[a-z_]+\d+$'
conversion = SELECT format('%s.%s', connamespace::regnamespace, conname) FROM pg_conversion WHERE oid >= 16384
statistics = SELECT format('%s.%s', stxnamespace::regnamespace, stxname) FROM pg_statistic_ext
operator = SELECT oid::regoperator FROM pg_operator WHERE oid >= 16384 AND oprname LIKE '=#%'
operator_class = SELECT format('%s.%s', opcnamespace::regnamespace, opcname) FROM pg_opclass WHERE opcname ~ '^oc\d+$'
operator_family = SELECT format('%s.%s', opfnamespace::regnamespace, opfname) FROM pg_opfamily WHERE opfname ~ '^of\d+$'
configuration = SELECT oid::regconfig FROM pg_ts_config WHERE oid >= 16384
dictionary = SELECT oid::regdictionary FROM pg_ts_dict WHERE oid >= 16384
parser = SELECT prsname FROM pg_ts_parser WHERE oid >= 16384
search_template = SELECT tmplname FROM pg_ts_template WHERE oid >= 16384
cast = SELECT format('(%s AS %s)', castsource::regtype, casttarget::regtype) FROM pg_cast WHERE oid >= 16384 AND castmethod = 'i'
index_method = SELECT amname FROM pg_am WHERE oid >= 16384 AND amtype = 'i'
language = SELECT lanname FROM pg_language WHERE oid >= 16384
extension = SELECT extname FROM pg_extension WHERE extname NOT IN ('plpgsql', 'amcheck', 'postgres_fdw')
event_trigger = SELECT evtname FROM pg_event_trigger
publication = SELECT pubname FROM pg_publication
large_object = SELECT oid FROM pg_largeobject_metadata
subscription = SELECT subname FROM pg_subscription
-- A wrapper without a handler connects to nothing.
wrapper = SELECT fdwname FROM pg_foreign_data_wrapper WHERE fdwhandler = 0
server = SELECT srvname FROM pg_foreign_server s JOIN pg_foreign_data_wrapper w ON w.oid = srvfdw WHERE fdwhandler = 0
mapping = SELECT format('FOR %s SERVER %s', usename, srvname) FROM pg_user_mappings
granted = {SCHEMA {schema}|ALL TABLES IN SCHEMA public|SEQUENCE {sequence}|FUNCTION {function}|TYPE {enum}|DATABASE app|LANGUAGE {language}|FOREIGN SERVER {server}|LARGE OBJECT {large_object}|PARAMETER work_mem}
