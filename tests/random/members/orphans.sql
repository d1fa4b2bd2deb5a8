-- Fails if a row of a catalog refers to something that is not there.
DO $$
DECLARE
    k record;
    orphan text;
BEGIN
    -- The references that PostgreSQL declares. Empty catalogs are skipped, because planning is most of the cost.
    FOR k IN SELECT * FROM pg_get_catalog_foreign_keys() WHERE pg_relation_size(fktable) > 0 LOOP
        EXECUTE format('SELECT f::text FROM (SELECT %s %s(%I) AS last FROM %s) f WHERE last IS NOT NULL %s
                        AND NOT EXISTS (SELECT FROM %s p WHERE %s p.%I = f.last)',
            CASE WHEN cardinality(k.fkcols) = 2 THEN format('%I AS first,', k.fkcols[1]) END,
            CASE WHEN k.is_array THEN 'unnest' END, k.fkcols[cardinality(k.fkcols)],
            -- A dropped column keeps its collation.
            replace(k.fktable::text, 'pg_attribute', 'pg_attribute WHERE NOT attisdropped'),
            CASE WHEN k.is_opt THEN 'AND last <> 0' END, k.pktable,
            CASE WHEN cardinality(k.pkcols) = 2 THEN format('p.%I = f.first AND', k.pkcols[1]) END,
            k.pkcols[cardinality(k.pkcols)]) INTO orphan;
        IF orphan IS NOT NULL THEN
            RAISE 'orphan in % %', k.fktable, k.fkcols USING DETAIL = orphan;
        END IF;
    END LOOP;

    -- References by catalog and OID.
    FOR k IN SELECT source, class::regclass, array_agg(DISTINCT object) AS objects FROM (
        SELECT 'pg_depend', classid, objid FROM pg_depend
        UNION ALL SELECT 'pg_depend', refclassid, refobjid FROM pg_depend
        -- PostgreSQL's DROP SUBSCRIPTION leaves the comment behind.
        UNION ALL SELECT 'pg_description', classoid, objoid FROM pg_description WHERE classoid <> 'pg_subscription'::regclass
        UNION ALL SELECT 'pg_init_privs', classoid, objoid FROM pg_init_privs
        UNION ALL SELECT 'pg_seclabel', classoid, objoid FROM pg_seclabel
        UNION ALL SELECT 'pg_shdescription', classoid, objoid FROM pg_shdescription
        UNION ALL SELECT 'pg_shdepend', refclassid, refobjid FROM pg_shdepend
            WHERE deptype NOT IN ('g', 'w', 'z') -- marks of replicated databases
        UNION ALL SELECT 'pg_shdepend', classid, objid FROM pg_shdepend
            WHERE dbid IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    ) r(source, class, object) GROUP BY 1, 2 ORDER BY 1, 2 LOOP
        EXECUTE format('SELECT unnest($1) EXCEPT SELECT oid FROM %s',
            replace(k.class::text, 'pg_largeobject', 'pg_largeobject_metadata')) INTO orphan USING k.objects;
        IF orphan IS NOT NULL THEN
            RAISE 'orphan in %, about %', k.source, k.class USING DETAIL = orphan;
        END IF;
    END LOOP;

    FOR k IN
        SELECT 'a dependency on a dropped column' AS what, attrelid::regclass AS relation
        FROM pg_depend JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
        WHERE refclassid = 'pg_class'::regclass AND attisdropped
        UNION ALL
        -- The binary form of an array names the type of its elements.
        SELECT 'statistics of a dropped column or an earlier type', attrelid
        FROM pg_statistic JOIN pg_attribute ON (attrelid, attnum) = (starelid, staattnum) JOIN pg_class c ON c.oid = attrelid
        WHERE attisdropped OR CASE WHEN relkind IN ('r', 'p') AND stakind1 IN (1, 2)
                AND atttypid = ANY ('{bool, int4, int8, numeric, text, varchar, bytea, jsonb, timestamptz}'::regtype[])
            THEN substr(array_send(stavalues1), 9, 4) <> oidsend(atttypid) END
        UNION ALL
        SELECT 'a TOAST table without a table', oid FROM pg_class
        WHERE relkind = 't' AND oid NOT IN (SELECT reltoastrelid FROM pg_class)
        UNION ALL
        SELECT 'an index without a row in pg_index', oid FROM pg_class
        WHERE relkind IN ('i', 'I') AND oid NOT IN (SELECT indexrelid FROM pg_index)
        UNION ALL
        SELECT 'a relation without its file', oid FROM pg_class
        WHERE relpersistence <> 't' AND relfilenode <> 0 AND (pg_stat_file(pg_relation_filepath(oid), true)).size IS NULL
        UNION ALL
        SELECT 'an init fork that does not fit the persistence', oid FROM pg_class
        WHERE relfilenode <> 0 AND (relpersistence = 'u') = ((pg_stat_file(pg_relation_filepath(oid) || '_init', true)).size IS NULL)
          AND oid NOT IN (SELECT indexrelid FROM pg_index WHERE NOT indisready)
    LOOP
        RAISE '%', k.what USING DETAIL = k.relation::text;
    END LOOP;
END $$
