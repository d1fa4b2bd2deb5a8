//! What Debian's PostgreSQL is built with works in a group.

use local_group::group::query_one;
use support::group;

#[test]
fn xml_uuids_and_procedural_languages_are_replicated() {
    let group = group("features", 2, "");
    group.execute(
        1,
        r#"CREATE EXTENSION "uuid-ossp"; CREATE EXTENSION xml2;
        CREATE EXTENSION plpython3u; CREATE EXTENSION plperl; CREATE EXTENSION pltcl;
        CREATE TABLE t (id uuid PRIMARY KEY DEFAULT uuid_generate_v1(), doc xml);
        CREATE PROCEDURE python() LANGUAGE plpython3u AS $$plpy.execute("INSERT INTO t (doc) VALUES ('<a>python</a>')")$$;
        CREATE PROCEDURE perl() LANGUAGE plperl AS $$spi_exec_query("INSERT INTO t (doc) VALUES ('<a>perl</a>')")$$;
        CREATE PROCEDURE tcl() LANGUAGE pltcl AS $$spi_exec "INSERT INTO t (doc) VALUES ('<a>tcl</a>')"$$"#,
    );
    group.execute_caught_up(2, "CALL python(); CALL perl(); CALL tcl()");
    group.assert_identical();
    let first = group.member(1).expect("member");
    let words = "SELECT string_agg(xpath_string(doc::text, '/a'), ' ' ORDER BY doc::text) FROM t WHERE xpath_exists('/a', doc)";
    let words: String = query_one(first, "app", words).expect(words);
    assert_eq!(words, "perl python tcl");

    // The view reads the file; the server goes on with the lines that it has loaded.
    let lines = "host all a 127.0.0.1/32 ldap ldapserver=127.0.0.1 ldapprefix=\"cn=\"
        host all b 127.0.0.1/32 gss include_realm=0
        hostgssenc all c 127.0.0.1/32 pam pamservice=postgresql\n";
    std::fs::write(first.data.join("pg_hba.conf"), lines).expect("write");
    let methods = "SELECT string_agg(coalesce(error, auth_method), ' ' ORDER BY line_number) FROM pg_hba_file_rules";
    let methods: String = query_one(first, "app", methods).expect(methods);
    assert_eq!(methods, "ldap gss pam");
}
