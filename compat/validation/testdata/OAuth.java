import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Registers a new schema for each record, with only OAuth credentials, and prints the number of records. It keeps the
 * registry's token until it gets status 401. Usage: BOOTSTRAP REGISTRY TOKEN_ENDPOINT SECONDS
 */
public class OAuth {
    private static final HttpClient HTTP = HttpClient.newHttpClient();
    private static String token;

    public static void main(String[] args) throws Exception {
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", args[2]);
        String oauth = "org.apache.kafka.common.security.oauthbearer.";
        var settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        settings.put("security.protocol", "SASL_PLAINTEXT");
        settings.put("sasl.mechanism", "OAUTHBEARER");
        settings.put("sasl.jaas.config", oauth + "OAuthBearerLoginModule required;");
        settings.put("sasl.login.callback.handler.class", oauth + "OAuthBearerLoginCallbackHandler");
        settings.put("sasl.oauthbearer.token.endpoint.url", args[2]);
        settings.put("sasl.oauthbearer.client.credentials.client.id", "java");
        settings.put("sasl.oauthbearer.client.credentials.client.secret", "secret");
        // The defaults suit tokens that last for minutes.
        settings.put("sasl.login.refresh.window.factor", "0.5");
        settings.put("sasl.login.refresh.min.period.seconds", "0");
        settings.put("sasl.login.refresh.buffer.seconds", "0");

        int records = 0;
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            token = newToken(args[2]);
            long end = System.currentTimeMillis() + 1000 * Long.parseLong(args[3]);
            for (; System.currentTimeMillis() < end; records++) {
                byte[] value = ByteBuffer.allocate(6).putInt(1, register(args[1], args[2], "f" + records)).array();
                producer.send(new ProducerRecord<>("java", value)).get();
                Thread.sleep(200);
            }
        }
        System.out.println("records " + records);
    }

    private static int register(String registry, String endpoint, String field) throws Exception {
        String schema = "{'type':'record','name':'R','fields':[{'name':'" + field + "','type':'int','default':0}]}";
        String body = "{\"schema\":\"" + schema.replace("'", "\\\"") + "\"}";
        String url = registry + "/subjects/java-value/versions";
        var response = post(url, "Bearer " + token, "application/json", body);
        if (response.statusCode() == 401) {
            token = newToken(endpoint);
            response = post(url, "Bearer " + token, "application/json", body);
        }
        if (response.statusCode() != 200) {
            throw new IllegalStateException(response.body());
        }
        return Integer.parseInt(response.body().replaceAll("(?s).*\"id\": *(\\d+).*", "$1"));
    }

    private static String newToken(String endpoint) throws Exception {
        String login = "Basic " + java.util.Base64.getEncoder().encodeToString("java:secret".getBytes());
        String body = post(endpoint, login, "application/x-www-form-urlencoded", "grant_type=client_credentials").body();
        return body.replaceAll(".*\"access_token\":\"([^\"]+)\".*", "$1");
    }

    private static HttpResponse<String> post(String url, String authorization, String type, String body) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(url))
            .header("Authorization", authorization)
            .header("Content-Type", type)
            .POST(HttpRequest.BodyPublishers.ofString(body));
        return HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString());
    }
}
