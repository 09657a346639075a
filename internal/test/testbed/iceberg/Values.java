import com.fasterxml.jackson.databind.JsonNode;
import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.iceberg.Schema;
import org.apache.iceberg.data.GenericRecord;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.expressions.Expression;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.types.Type;
import org.apache.iceberg.types.Types;
import org.apache.iceberg.util.ByteBuffers;
import org.apache.iceberg.util.DateTimeUtil;

/** Converts between the JSON of requests and responses and Iceberg's generic records. */
final class Values {
    private Values() {}

    /** Returns a value in the form that a response has. */
    static Object json(Type type, Object value) {
        if (value == null) {
            return null;
        }
        return switch (type.typeId()) {
            case STRUCT -> struct(type.asStructType(), (Record) value);
            case LIST -> ((List<?>) value).stream().map(element -> json(type.asListType().elementType(), element)).toList();
            case MAP -> map(type.asMapType(), (Map<?, ?>) value);
            case FLOAT, DOUBLE -> ((Number) value).doubleValue();
            case DECIMAL -> ((BigDecimal) value).toPlainString();
            case DATE -> DateTimeUtil.daysFromDate((LocalDate) value);
            case TIME -> DateTimeUtil.microsFromTime((LocalTime) value);
            case TIMESTAMP -> value instanceof OffsetDateTime instant
                ? DateTimeUtil.microsFromTimestamptz(instant)
                : DateTimeUtil.microsFromTimestamp((LocalDateTime) value);
            case BINARY -> HexFormat.of().formatHex(ByteBuffers.toByteArray((ByteBuffer) value));
            case FIXED -> HexFormat.of().formatHex((byte[]) value);
            default -> value;
        };
    }

    private static Map<String, Object> struct(Types.StructType type, Record record) {
        Map<String, Object> object = new LinkedHashMap<>();
        for (Types.NestedField field : type.fields()) {
            object.put(field.name(), json(field.type(), record.getField(field.name())));
        }
        return object;
    }

    private static Map<String, Object> map(Types.MapType type, Map<?, ?> map) {
        Map<String, Object> object = new LinkedHashMap<>();
        map.forEach((key, value) -> object.put(json(type.keyType(), key).toString(), json(type.valueType(), value)));
        return object;
    }

    /** Returns a field's name and type, without field IDs. An exclamation mark means required. */
    static String describe(Types.NestedField field) {
        String type = field.type().toString();
        if (field.type().isNestedType()) {
            String kind = type.substring(0, type.indexOf('<'));
            type = field.type().asNestedType().fields().stream()
                .map(Values::describe)
                .collect(Collectors.joining(", ", kind + "(", ")"));
        }
        return field.name() + " " + type + (field.isRequired() ? "!" : "");
    }

    /** Converts a request's rows, which have an id and a name. */
    static List<Record> records(Schema schema, JsonNode rows) {
        List<Record> records = new ArrayList<>();
        for (JsonNode row : rows) {
            Record record = GenericRecord.create(schema);
            record.setField("id", row.get("id").asLong());
            record.setField("name", row.get("name").textValue());
            records.add(record);
        }
        return records;
    }

    /** Converts a request's filter, which may be null. */
    static Expression filter(Schema schema, JsonNode filter) {
        if (filter == null) {
            return Expressions.alwaysTrue();
        }
        String column = filter.get("column").asText();
        String op = filter.get("op").asText();
        if (op.equals("null")) {
            return Expressions.isNull(column);
        }
        Object value = literal(schema.findType(column), filter.get("value"));
        return switch (op) {
            case "=" -> Expressions.equal(column, value);
            case "<" -> Expressions.lessThan(column, value);
            case "<=" -> Expressions.lessThanOrEqual(column, value);
            case ">" -> Expressions.greaterThan(column, value);
            case ">=" -> Expressions.greaterThanOrEqual(column, value);
            default -> throw new IllegalArgumentException("unknown comparison " + op);
        };
    }

    private static Object literal(Type type, JsonNode value) {
        return switch (type.typeId()) {
            case BOOLEAN -> value.asBoolean();
            case INTEGER, LONG, DATE, TIME, TIMESTAMP -> value.asLong();
            case FLOAT, DOUBLE -> value.asDouble();
            case BINARY, FIXED -> ByteBuffer.wrap(HexFormat.of().parseHex(value.asText()));
            default -> value.asText();
        };
    }
}
