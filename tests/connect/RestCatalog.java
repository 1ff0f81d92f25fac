import com.fasterxml.jackson.annotation.JsonAutoDetect;
import com.fasterxml.jackson.annotation.PropertyAccessor;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.exceptions.AlreadyExistsException;
import org.apache.iceberg.exceptions.CommitFailedException;
import org.apache.iceberg.exceptions.NoSuchTableException;
import org.apache.iceberg.inmemory.InMemoryCatalog;
import org.apache.iceberg.rest.CatalogHandlers;
import org.apache.iceberg.rest.RESTCatalogProperties;
import org.apache.iceberg.rest.RESTSerializers;
import org.apache.iceberg.rest.requests.CreateNamespaceRequest;
import org.apache.iceberg.rest.requests.CreateTableRequest;
import org.apache.iceberg.rest.requests.UpdateTableRequest;

/** Serves Apache Iceberg's own REST handlers on loopback. The arguments are the port and the warehouse. It prints each refused request. */
public class RestCatalog {
    static final InMemoryCatalog CATALOG = new InMemoryCatalog();
    static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) throws IOException {
        JSON.setVisibility(PropertyAccessor.FIELD, JsonAutoDetect.Visibility.ANY);
        JSON.configure(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES, false);
        JSON.setPropertyNamingStrategy(PropertyNamingStrategies.KEBAB_CASE);
        RESTSerializers.registerAll(JSON);
        CATALOG.initialize("catalog", Map.of("warehouse", arguments[1]));
        HttpServer server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), Integer.parseInt(arguments[0])), 0);
        server.createContext("/v1/", RestCatalog::serve);
        server.start();
    }

    static void serve(HttpExchange exchange) throws IOException {
        int status = 200;
        Object response;
        try {
            response = handle(exchange);
        } catch (RuntimeException error) {
            boolean isConflict = error instanceof AlreadyExistsException || error instanceof CommitFailedException;
            status = error instanceof NoSuchTableException ? 404 : isConflict ? 409 : 400;
            response = Map.of("error", Map.of("message", error.toString()));
            if (status == 400) {
                System.out.println("refused: " + error);
            }
        }
        byte[] body = JSON.writeValueAsBytes(response);
        exchange.getResponseHeaders().set("Content-Type", "application/json");
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    /** The path is /v1/config, or a part of /v1/namespaces/NAMESPACE/tables/TABLE. */
    static Object handle(HttpExchange exchange) throws IOException {
        String[] path = exchange.getRequestURI().getPath().split("/");
        byte[] body = exchange.getRequestBody().readAllBytes();
        if (path[2].equals("config")) {
            return Map.of("defaults", Map.of(), "overrides", Map.of());
        }
        if (path.length == 3) {
            return CatalogHandlers.createNamespace(CATALOG, JSON.readValue(body, CreateNamespaceRequest.class));
        }
        if (path.length == 5) {
            return CatalogHandlers.createTable(CATALOG, Namespace.of(path[3]), JSON.readValue(body, CreateTableRequest.class));
        }
        TableIdentifier table = TableIdentifier.of(path[3], path[5]);
        if (exchange.getRequestMethod().equals("GET")) {
            return CatalogHandlers.loadTable(CATALOG, table, RESTCatalogProperties.SnapshotMode.ALL);
        }
        return CatalogHandlers.updateTable(CATALOG, table, JSON.readValue(body, UpdateTableRequest.class));
    }
}
