package builtin

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/dbtls"
)

// databases returns the set-ups of every connector that has the address of a database.
func databases(t *testing.T) map[string]dbtls.Database {
	all := map[string]dbtls.Database{}
	for _, c := range Plugins().Connectors {
		name := c.Class[strings.Index(c.Class, ".")+1:]
		// HOST, PORT and ROOTS stand for the server, and a property with ROOTS is left out without them.
		add := func(variant string, protocol dbtls.Protocol, unverified string, properties ...string) {
			property, value, _ := strings.Cut(unverified, "=")
			all[name+variant] = dbtls.Database{
				Connector:  c,
				Protocol:   protocol,
				Unverified: [2]string{property, value},
				Config: func(host, port, roots string) map[string]string {
					config := map[string]string{}
					server := strings.NewReplacer("HOST", host, "PORT", port, "ROOTS", roots)
					for _, p := range properties {
						if property, value, _ := strings.Cut(server.Replace(p), "="); value != "" {
							config[property] = value
						}
					}
					return config
				},
			}
		}
		capture := func(protocol dbtls.Protocol, unverified string, more ...string) {
			add("", protocol, unverified, append(more, "database.hostname=HOST", "database.port=PORT",
				"database.user=u", "database.password=p", "topic.prefix=t")...)
		}
		jdbc := func(prefix string, more ...string) {
			more = slices.Clip(append(more, prefix+"sslrootcert=ROOTS"))
			add("/postgresql", dbtls.Postgres, prefix+"sslmode=prefer",
				append(more, "connection.url=jdbc:postgresql://HOST:PORT/d?user=u")...)
			add("/mysql", dbtls.MySQL, prefix+"sslmode=preferred",
				append(more, "connection.url=jdbc:mysql://HOST:PORT/d?user=u")...)
		}
		mysql := []string{
			"database.ssl.truststore=ROOTS", "database.server.id=9", "schema.history.internal.kafka.topic=h",
		}
		const mongoURI = "mongodb://HOST:PORT/?serverSelectionTimeoutMS=200"
		switch c.Class {
		case "io.debezium.connector.postgresql.PostgresConnector":
			capture(dbtls.Postgres, "database.sslmode=prefer", "database.sslrootcert=ROOTS", "database.dbname=d")
		case "io.debezium.connector.mysql.MySqlConnector":
			capture(dbtls.MySQL, "database.ssl.mode=preferred", mysql...)
		case "io.debezium.connector.mariadb.MariaDbConnector":
			capture(dbtls.MySQL, "database.ssl.mode=disable", mysql...)
		case "io.confluent.connect.jdbc.JdbcSourceConnector":
			jdbc("connection.", "mode=bulk", "topic.prefix=t")
		case "io.confluent.connect.jdbc.JdbcSinkConnector":
			jdbc("connection.")
		case "io.debezium.connector.jdbc.JdbcSinkConnector":
			jdbc("hibernate.connection.")
		case "io.debezium.connector.mongodb.MongoDbConnector":
			add("", dbtls.MongoDB, "mongodb.ssl.enabled=false", "mongodb.connection.string="+mongoURI,
				"mongodb.ssl.truststore=ROOTS", "topic.prefix=t")
		case "com.mongodb.kafka.connect.MongoSourceConnector", "com.mongodb.kafka.connect.MongoSinkConnector":
			add("", dbtls.MongoDB, "connection.ssl.enabled=false", "connection.uri="+mongoURI,
				"connection.ssl.truststore=ROOTS", "database=d")
		default:
			if slices.ContainsFunc(c.Config, func(p connect.Property) bool {
				return p.Name == "database.hostname" || p.Name == "connection.uri" || p.Name == "dialect.name"
			}) {
				t.Errorf("%s has no set-up in this test", c.Class)
			}
		}
	}
	return all
}

func TestPublicDatabasesAreVerifiedByDefault(t *testing.T) {
	for name, d := range databases(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dbtls.RunDefaults(t, d)
		})
	}
}

// Nothing is dialled or looked up.
func TestExistingConnectorsKeepTheirTLSMode(t *testing.T) {
	for name, d := range databases(t) {
		added := func(config map[string]string) map[string]string {
			found := map[string]string{}
			cfg, _ := d.Connector.Config.Parse(config)
			for _, earlier := range d.Connector.EarlierDefaults {
				if earlier.Property == d.Unverified[0] && earlier.Applies(cfg) {
					found[earlier.Property] = earlier.Value
				}
			}
			return found
		}
		config := d.Config("db.invalid", "1", "")
		want := map[string]string{d.Unverified[0]: d.Unverified[1]}
		if got := added(config); !maps.Equal(got, want) {
			t.Errorf("%s gets %v, want %v", name, got, want)
		}
		maps.Copy(config, want)
		if len(added(config))+len(added(d.Config("10.0.0.1", "1", ""))) > 0 {
			t.Errorf("%s gets a property that it does not need", name)
		}
	}
}
