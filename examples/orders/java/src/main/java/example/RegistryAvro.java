package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Base64;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.common.errors.InterruptException;
import org.apache.kafka.common.errors.SerializationException;

/** Converts values to and from the registry's wire format: a zero byte, the schema's ID, and the Avro data. */
final class RegistryAvro {
    private static final int HEADER_BYTES = 5;

    private record Registration(String topic, Schema schema) {}

    private final Map<Registration, Integer> ids = new ConcurrentHashMap<>();
    private final Map<Integer, Schema> schemas = new ConcurrentHashMap<>();
    private final ObjectMapper json = new ObjectMapper();
    private final String[] urls;
    private final String login;
    private final HttpClient http;

    RegistryAvro(Properties settings) throws GeneralSecurityException, IOException {
        urls = settings.getProperty("schema.registry.url").split(",");
        login = Base64.getEncoder().encodeToString(settings.getProperty("basic.auth.user.info").getBytes(UTF_8));
        String ca = settings.getProperty("schema.registry.ssl.truststore.certificates");
        http = HttpClient.newBuilder().sslContext(ca == null ? SSLContext.getDefault() : trusting(ca)).build();
    }

    byte[] encode(String topic, GenericRecord value) {
        if (value == null) {
            return null;
        }
        int id = ids.computeIfAbsent(new Registration(topic, value.getSchema()), this::register);
        var out = new ByteArrayOutputStream();
        out.writeBytes(ByteBuffer.allocate(HEADER_BYTES).putInt(1, id).array());
        try {
            var encoder = EncoderFactory.get().directBinaryEncoder(out, null);
            new GenericDatumWriter<GenericRecord>(value.getSchema()).write(value, encoder);
        } catch (IOException e) {
            throw new SerializationException(e);
        }
        return out.toByteArray();
    }

    GenericRecord decode(String topic, byte[] value) {
        if (value == null) {
            return null;
        }
        if (value.length < HEADER_BYTES || value[0] != 0) {
            throw new SerializationException("a value in " + topic + " has no schema ID");
        }
        Schema schema = schemas.computeIfAbsent(ByteBuffer.wrap(value).getInt(1), this::lookUp);
        try {
            var decoder = DecoderFactory.get().binaryDecoder(value, HEADER_BYTES, value.length - HEADER_BYTES, null);
            return new GenericDatumReader<GenericRecord>(schema).read(null, decoder);
        } catch (IOException e) {
            throw new SerializationException(e);
        }
    }

    private int register(Registration wanted) {
        String body = json.createObjectNode().put("schema", wanted.schema().toString()).toString();
        var request = HttpRequest.newBuilder()
            .header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(body));
        return send(request, "/subjects/" + wanted.topic() + "-value/versions").get("id").asInt();
    }

    private Schema lookUp(int id) {
        return new Schema.Parser().parse(send(HttpRequest.newBuilder(), "/schemas/ids/" + id).get("schema").asText());
    }

    /** Tries the registry of each node in turn. Both kinds of request are safe to repeat. */
    private JsonNode send(HttpRequest.Builder request, String path) {
        request.header("Authorization", "Basic " + login).timeout(Duration.ofSeconds(30));
        IOException failure = null;
        for (String url : urls) {
            try {
                request.uri(URI.create(url + path));
                var response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
                if (response.statusCode() == 200) {
                    return json.readTree(response.body());
                }
                failure = new IOException(url + ": " + response.body());
                if (response.statusCode() < 500) {
                    break; // every node would reject the request
                }
            } catch (IOException e) {
                failure = e;
            } catch (InterruptedException e) {
                throw new InterruptException(e);
            }
        }
        throw new SerializationException("the request to the schema registry failed", failure);
    }

    private static SSLContext trusting(String pem) throws GeneralSecurityException, IOException {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        var text = new ByteArrayInputStream(pem.getBytes(UTF_8));
        for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(text)) {
            store.setCertificateEntry("ca-" + store.size(), certificate);
        }
        var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        managers.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, managers.getTrustManagers(), null);
        return context;
    }
}
