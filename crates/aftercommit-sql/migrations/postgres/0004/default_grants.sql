-- Earlier releases left such grants on their tables. A grant of fewer privileges than the default is deliberate, and stays.
FOR exposed IN
    SELECT c.oid::regclass AS relation, c.relowner AS owner, a.grantee, r.name AS grantee_name,
        string_agg(DISTINCT a.privilege_type, ', ')
            FILTER (WHERE c.relkind <> 'S' AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')) AS row_privileges
    FROM unnest({names}) AS t (name),
        LATERAL (SELECT to_regclass(t.name)::oid UNION SELECT objid FROM pg_depend
            WHERE classid = 'pg_class'::regclass AND refclassid = classid AND refobjid = to_regclass(t.name) AND deptype = 'i') AS o (oid),
        pg_class AS c,
        aclexplode(c.relacl) AS a,
        LATERAL (SELECT CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END) AS r (name)
    WHERE c.oid = o.oid AND a.grantee <> c.relowner AND r.name IN ('PUBLIC', 'anon', 'authenticated')
        AND pg_has_role(c.relowner, 'USAGE')
    GROUP BY c.oid, c.relkind, c.relowner, c.relnamespace, a.grantee, r.name
    -- An identity column needs no grant on its sequence, and only GRANT ALL has a reason to include TRUNCATE.
    HAVING c.relkind = 'S' OR bool_or(a.privilege_type = 'TRUNCATE') OR array_agg(a.privilege_type) @> (
        SELECT array_agg(d.privilege_type) FROM pg_default_acl, aclexplode(defaclacl) AS d
        WHERE defaclrole = c.relowner AND defaclnamespace IN (0, c.relnamespace) AND defaclobjtype = 'r' AND d.grantee = a.grantee)
LOOP
    -- An application may depend on the grant, so its role gets one of its own. A web API's login role inherits nothing.
    FOR login_role IN
        SELECT rolname FROM pg_roles AS l
        WHERE rolcanlogin AND exposed.row_privileges IS NOT NULL AND NOT pg_has_role(l.oid, exposed.owner, 'USAGE')
            AND CASE WHEN exposed.grantee = 0 THEN true ELSE pg_has_role(l.oid, exposed.grantee, 'USAGE') END
            AND NOT EXISTS (SELECT FROM pg_roles AS w WHERE w.rolname IN ('anon', 'authenticated') AND pg_has_role(w.oid, l.oid, 'USAGE'))
    LOOP
        EXECUTE format('GRANT %s ON %s TO %I', exposed.row_privileges, exposed.relation, login_role);
    END LOOP;
    EXECUTE format('REVOKE ALL ON %s FROM %s', exposed.relation, exposed.grantee_name);
END LOOP;
