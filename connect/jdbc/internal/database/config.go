package database

import (
	"time"

	"ottla.dev/ottla/connect"
)

// URLProperty defines connection.url. It has the type of a password because it may contain one.
func URLProperty() connect.Property {
	return connect.Property{
		Name: "connection.url", Type: connect.PropertyPassword, Required: true, Group: "Connection",
		Doc: "The JDBC URL of a PostgreSQL, MySQL, MariaDB or SQLite database.",
	}
}

// ZoneProperty defines a property that names a time zone.
func ZoneProperty(name, group, doc string, aliases ...string) connect.Property {
	return connect.Property{
		Name:    name,
		Aliases: aliases,
		Default: "UTC",
		Group:   group,
		Doc:     doc,
		Check: func(v string) error {
			_, err := Zone(v)
			return err
		},
	}
}

// ConfluentProperties defines the properties that Confluent's source and sink have in common.
func ConfluentProperties() connect.ConfigDef {
	const (
		group    = "Connection"
		restarts = "The worker restarts a task that cannot connect, with back-off."
	)
	return connect.ConfigDef{
		URLProperty(),
		{Name: "connection.user", Group: group, Doc: "The database user."},
		{Name: "connection.password", Type: connect.PropertyPassword, Group: group, Doc: "The user's password."},
		TLSProperty("connection."),
		{
			Name:  "connection.*",
			Type:  connect.PropertyPassword,
			Group: group,
			Doc:   "A driver parameter, as in the URL.",
		},
		{Name: "connection.attempts", Type: connect.PropertyInt, Ignored: true, Group: group, Doc: restarts},
		{Name: "connection.backoff.ms", Type: connect.PropertyLong, Ignored: true, Group: group, Doc: restarts},
		{
			Name: "dialect.name", Group: group, Doc: "The dialect always follows from the URL.",
			Values: []string{
				"PostgreSqlDatabaseDialect", "MySqlDatabaseDialect", "SqliteDatabaseDialect", "GenericDatabaseDialect",
			},
		},
		{
			Name:        "jdbc.credentials.provider.class",
			Default:     "io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider",
			Group:       group,
			Unsupported: "Java classes cannot be loaded; use a config provider for connection.password",
			Doc:         "A Java class that supplies credentials.",
		},
		{
			Name: "quote.sql.identifiers", Default: "always", Values: []string{"always", "never"}, Group: group,
			Doc: "Names are always quoted. With `never`, they are first converted to lower case for PostgreSQL, " +
				"as the server does with unquoted names.",
		},
		ZoneProperty("db.timezone", group, "The time zone of the values in columns that have none."),
		{
			Name:    "date.calendar.system",
			Default: "LEGACY",
			Values:  []string{"LEGACY", "PROLEPTIC_GREGORIAN"},
			Group:   group,
			Doc:     "The calendar of dates before 15 October 1582. `LEGACY` is the Julian calendar, as in `java.sql.Date`.",
		},
	}
}

// ConfluentTarget returns the database that ConfluentProperties describe.
func ConfluentTarget(cfg connect.Config, timeout time.Duration) (*Target, error) {
	properties := cfg.WithPrefix("connection.")
	for _, own := range []string{"url", "attempts", "backoff.ms"} {
		delete(properties, own)
	}
	properties["user"] = cfg.String("connection.user")
	properties["password"] = cfg.String("connection.password")
	return ParseURL(cfg.String("connection.url"), properties, timeout)
}

// Problems returns the warnings about the URL.
func (t *Target) Problems() (problems []connect.Problem) {
	for _, w := range t.Warnings {
		problems = append(problems, connect.Problem{Property: "connection.url", Message: w, Warning: true})
	}
	return problems
}
