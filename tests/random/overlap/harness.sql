-- The test's own objects. No template changes them.
GRANT ALL ON SCHEMA public TO PUBLIC;
CREATE SCHEMA harness;
CREATE TABLE harness.bystander (member int PRIMARY KEY, visit bigserial);

-- What a script has left. A dump would take longer than the script, and lacks invalid indexes.
CREATE FUNCTION harness.state() RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    here oid := to_regnamespace('public');
    -- What a failed REINDEX CONCURRENTLY leaves is a member's own (docs/own-state.md).
    ours oid[] := ARRAY(
        SELECT oid FROM pg_class WHERE relnamespace = here AND relname !~ '_cc(new|old)');
    t regclass;
BEGIN
    FOR t IN SELECT oid FROM pg_class WHERE oid = ANY (ours) AND relkind IN ('r', 'm') LOOP
        RETURN QUERY EXECUTE format(
            'SELECT concat_ws('' '', ''row'', %L, r::text, count(*)) FROM %1$s r GROUP BY r::text',
            t);
    END LOOP;
    RETURN QUERY
    SELECT concat_ws(' ', 'relation', relname, relowner::regrole, relacl, reloptions,
        relispartition, obj_description(oid, 'pg_class'), pg_get_viewdef(oid))
        FROM pg_class WHERE oid = ANY (ours)
    UNION ALL SELECT concat_ws(' ', 'column', attrelid::regclass, attname, atttypid::regtype,
        attnotnull, attstattarget, attacl)
        FROM pg_attribute WHERE attrelid = ANY (ours) AND attnum > 0
    UNION ALL SELECT concat_ws(' ', 'index', indexrelid::regclass, indisvalid, indisclustered)
        FROM pg_index WHERE indexrelid = ANY (ours)
    UNION ALL SELECT concat_ws(' ', 'constraint', conname, pg_get_constraintdef(oid))
        FROM pg_constraint WHERE conrelid = ANY (ours)
    UNION ALL SELECT concat_ws(' ', 'trigger', tgname, tgrelid::regclass)
        FROM pg_trigger WHERE NOT tgisinternal
    UNION ALL SELECT concat_ws(' ', 'statistics of', starelid::regclass)
        FROM pg_statistic WHERE starelid = ANY (ours)
    UNION ALL SELECT concat_ws(' ', 'sequence', seqrelid::regclass, seqincrement, seqmax, seqcycle)
        FROM pg_sequence
    UNION ALL SELECT concat_ws(' ', 'function', pg_get_functiondef(oid))
        FROM pg_proc WHERE oid >= 16384 AND pronamespace = here
    UNION ALL SELECT concat_ws(' ', 'label', enumlabel, enumsortorder) FROM pg_enum
    UNION ALL SELECT concat_ws(' ', 'role', rolname, rolconnlimit, rolconfig)
        FROM pg_roles WHERE rolname ~ '^r\d'
    UNION ALL SELECT concat_ws(' ', 'membership', r.rolname, m.rolname) FROM pg_auth_members
        JOIN pg_authid r ON r.oid = roleid JOIN pg_authid m ON m.oid = member
    UNION ALL SELECT concat_ws(' ', 'database', datname, datconnlimit, datacl, setconfig,
        shobj_description(oid, 'pg_database'))
        FROM pg_database LEFT JOIN pg_db_role_setting ON setdatabase = oid WHERE datname ~ '^d\d'
    UNION ALL SELECT concat_ws(' ', 'prepared', gid) FROM pg_prepared_xacts;
END $$;
