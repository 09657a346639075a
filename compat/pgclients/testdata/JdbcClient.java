import java.math.BigDecimal;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.Date;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.sql.Time;
import java.sql.Timestamp;
import java.sql.Types;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.util.Arrays;
import java.util.List;

/** Prints what pgJDBC finds in a database. The arguments are its URL and the user. */
public final class JdbcClient {
    /** The driver prepares a statement on the server, and asks for binary results, from its fifth execution. */
    private static final int EXECUTIONS = 7;

    public static void main(String[] args) throws SQLException {
        try (Connection conn = DriverManager.getConnection(args[0], args[1], System.getenv("PGPASSWORD"))) {
            describe(conn.getMetaData());
            System.out.println(conn.getSchema() + " " + conn.getCatalog() + " " + conn.getTransactionIsolation());
            query(conn, "SELECT * FROM customers WHERE id = ?", 1L);
            query(conn, "SELECT * FROM \"web.clicks\" WHERE url = ? AND n < ?", "/b", 3);
            query(conn, "SELECT name FROM customers WHERE balance < ? AND joined > ?",
                    new BigDecimal("0.01"), Timestamp.valueOf("2026-03-01 00:00:00"));
            conn.setAutoCommit(false);
            conn.setReadOnly(true);
            conn.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
            query(conn, "SELECT * FROM spent WHERE item = ?", "tea");
            query(conn, "SELECT name FROM customers WHERE born = ? AND wakes = ? AND joined = ? AND updated = ?",
                    Date.valueOf("1996-02-29"), Time.valueOf("06:30:00"), Timestamp.valueOf("2026-01-02 08:34:05"),
                    Timestamp.valueOf("2026-01-02 03:04:05.678"));
            query(conn, "SELECT name FROM customers WHERE born = ? AND joined = ?",
                    LocalDate.of(1996, 2, 29), OffsetDateTime.parse("2026-01-01T22:04:05-05:00"));
            conn.commit();
        }
    }

    private static void describe(DatabaseMetaData meta) throws SQLException {
        System.out.println(meta.getDatabaseMajorVersion() + " " + meta.getMaxColumnNameLength() + " "
                + meta.getMaxColumnsInIndex() + " " + meta.getSQLKeywords().contains("ilike"));
        print(meta.getSchemas());
        print(meta.getTables(null, "public", "%", null));
        print(meta.getColumns(null, "public", "%", "%"));
        print(meta.getFunctions(null, "public", "%"));
        print(meta.getProcedures(null, "public", "%"));
        for (String table : List.of("customers", "OrderLines", "web.clicks")) {
            print(meta.getPrimaryKeys(null, "public", table));
            print(meta.getImportedKeys(null, "public", table));
            print(meta.getExportedKeys(null, "public", table));
            print(meta.getBestRowIdentifier(null, "public", table, DatabaseMetaData.bestRowSession, true));
            try (ResultSet indexes = meta.getIndexInfo(null, "public", table, false, true)) {
                while (indexes.next()) { // the other columns have statistics
                    System.out.println(indexes.getString("INDEX_NAME") + " " + indexes.getString("COLUMN_NAME") + " "
                            + indexes.getShort("ORDINAL_POSITION") + " " + indexes.getString("ASC_OR_DESC"));
                }
            }
        }
        try (ResultSet types = meta.getTypeInfo()) {
            System.out.println(types.next());
        }
    }

    private static void query(Connection conn, String sql, Object... params) throws SQLException {
        try (PreparedStatement statement = conn.prepareStatement(sql)) {
            for (int i = 0; i < params.length; i++) {
                statement.setObject(i + 1, params[i]);
            }
            for (int i = 0; i < EXECUTIONS; i++) {
                print(statement.executeQuery());
            }
            ResultSetMetaData columns = statement.getMetaData();
            for (int i = 1; i <= columns.getColumnCount(); i++) {
                System.out.println(columns.getColumnLabel(i) + " " + columns.getColumnTypeName(i) + " "
                        + columns.getPrecision(i) + " " + columns.getScale(i));
            }
        }
    }

    private static void print(ResultSet result) throws SQLException {
        try (ResultSet rows = result) {
            while (rows.next()) {
                StringBuilder line = new StringBuilder();
                for (int i = 1; i <= rows.getMetaData().getColumnCount(); i++) {
                    boolean isBytes = rows.getMetaData().getColumnType(i) == Types.BINARY;
                    line.append(isBytes ? Arrays.toString(rows.getBytes(i)) : rows.getString(i)).append('|');
                }
                System.out.println(line);
            }
        }
    }
}
