import java.io.StringReader;
import java.sql.*;
import java.util.*;
import java.util.concurrent.Callable;
import org.postgresql.PGConnection;

/** Prints what JDBC's metadata and statements give. The test compares it with the same from PostgreSQL. */
public class Jdbc {
    public static void main(String[] arguments) throws Exception {
        try (Connection connection = DriverManager.getConnection("jdbc:postgresql://127.0.0.1:" + arguments[0] + "/meridian?user=meridian")) {
            Statement plain = connection.createStatement();
            plain.execute("CREATE TABLE sites (id serial PRIMARY KEY, name varchar(20) NOT NULL UNIQUE)");
            plain.execute("CREATE TABLE readings (time timestamptz, site int REFERENCES sites, value numeric(8,2) DEFAULT 1.5)");
            plain.execute("CREATE INDEX ON readings (site, time)");
            plain.execute("CREATE VIEW names AS SELECT name FROM sites");
            metadata(connection.getMetaData());
            statements(connection, plain);
        }
    }

    static void metadata(DatabaseMetaData about) throws Exception {
        show("schemas", () -> about.getSchemas(null, "pub%"));
        show("tables", () -> about.getTables(null, "public", "%", null));
        for (String table : List.of("sites", "readings", "names")) {
            show("columns", () -> about.getColumns(null, "public", table, "%"));
        }
        show("primary keys", () -> about.getPrimaryKeys(null, "public", "sites"));
        show("imported keys", () -> about.getImportedKeys(null, "public", "readings"));
        show("exported keys", () -> about.getExportedKeys(null, "public", "sites"));
        show("indexes", () -> column(about.getIndexInfo(null, "public", "readings", false, true), "COLUMN_NAME"));
        show("row identifier", () -> about.getBestRowIdentifier(null, "public", "sites", 0, true));
        show("privileges", () -> about.getTablePrivileges(null, "public", "sites"));
        show("column privileges", () -> about.getColumnPrivileges(null, "public", "sites", "id"));
        show("types", () -> column(about.getTypeInfo(), "TYPE_NAME").containsAll(List.of("jsonb", "_int4")));
        show("own types", () -> about.getUDTs(null, "public", "none", null));
        show("functions", () -> column(about.getFunctions(null, "pg_catalog", "array_in"), "FUNCTION_NAME"));
        show("procedures", () -> about.getProcedures(null, "public", "none"));
        show("catalogs", () -> column(about.getCatalogs(), "TABLE_CAT").contains("meridian"));
        show("server", () -> List.of(about.getSQLKeywords().contains("vacuum"), about.getMaxColumnNameLength(), about.getDefaultTransactionIsolation()));
    }

    static void statements(Connection connection, Statement plain) throws Exception {
        connection.setAutoCommit(false);
        plain.executeUpdate("INSERT INTO sites (name) VALUES ('roof')", Statement.RETURN_GENERATED_KEYS);
        show("generated keys", plain::getGeneratedKeys);
        PreparedStatement insert = connection.prepareStatement("INSERT INTO readings VALUES (?, ?, ?)");
        for (int n = 0; n < 7; n++) {
            insert.setTimestamp(1, new Timestamp(1000L * n));
            insert.setInt(2, 1);
            insert.setBigDecimal(3, java.math.BigDecimal.valueOf(n, 1));
            insert.addBatch();
        }
        show("batch", () -> Arrays.toString(insert.executeBatch()));
        Savepoint before = connection.setSavepoint();
        show("violation", () -> plain.execute("INSERT INTO readings (site) VALUES (9)"));
        connection.rollback(before);
        show("copy", () -> connection.unwrap(PGConnection.class).getCopyAPI().copyIn("COPY readings (site) FROM STDIN", new StringReader("1\n")));
        PreparedStatement select = connection.prepareStatement("SELECT * FROM readings WHERE time >= ? ORDER BY time");
        select.setFetchSize(2);
        // From the fifth use on, the statement is named and its results are binary.
        for (int n = 0; n < 7; n++) {
            select.setTimestamp(1, new Timestamp(1000L * n));
            show("rows", select::executeQuery);
        }
        ResultSetMetaData result = plain.executeQuery("SELECT * FROM sites").getMetaData();
        show("result", () -> List.of(result.getTableName(1), result.isAutoIncrement(1), result.getPrecision(2), result.isNullable(2)));
        connection.commit();
        connection.setReadOnly(true);
        show("read only", () -> plain.execute("DELETE FROM readings"));
        connection.rollback();
        plain.setQueryTimeout(1);
        show("timeout", () -> plain.execute("SELECT pg_sleep(30)"));
        connection.rollback();
        show("valid", () -> connection.isValid(30));
    }

    static List<String> column(ResultSet rows, String name) throws SQLException {
        List<String> values = new ArrayList<>();
        while (rows.next()) values.add(rows.getString(name));
        return values;
    }

    static void show(String what, Callable<Object> call) throws Exception {
        try {
            Object answer = call.call();
            if (!(answer instanceof ResultSet rows)) {
                System.out.println(what + ": " + answer);
                return;
            }
            while (rows.next()) {
                List<Object> row = new ArrayList<>();
                for (int place = 1; place <= rows.getMetaData().getColumnCount(); place++) row.add(rows.getObject(place));
                System.out.println(what + ": " + row);
            }
        } catch (SQLException error) {
            System.out.println(what + ": " + error.getSQLState());
            System.err.println(what + ": " + error);
        }
    }
}
