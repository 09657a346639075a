// Package jdbc reads and writes the tables of PostgreSQL, MySQL, MariaDB and SQLite. It has the
// class names and properties of Confluent's JDBC source and sink and of Debezium's JDBC sink, and
// translates JDBC URLs for Go's database clients. Each task has one connection and one goroutine.
package jdbc

import (
	_ "embed"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/sink"
	"ottla.dev/ottla/connect/jdbc/internal/source"
)

// The columns and rows that the sink for change events creates in PostgreSQL were compared with Debezium 3.3.1 for the
// common scalar types. The other mappings follow Debezium's source and documentation. Unlike Debezium, the sink gives a
// VariableScaleDecimal a numeric column in PostgreSQL and does not reduce a Decimal's precision, so no digits are lost.

var (
	//go:embed sink.md
	sinkDoc string
	//go:embed debezium.md
	debeziumDoc string
	//go:embed writes.md
	writesDoc string
	//go:embed source.md
	sourceDoc string
	//go:embed urls.md
	urlsDoc string
)

// Plugins returns the JDBC connectors.
func Plugins() connect.Plugins {
	named := func(c connect.Connector, class, title, doc string) connect.Connector {
		c.Class = class
		c.Title = title
		c.Doc = doc + "\n" + urlsDoc
		return c
	}
	return connect.Plugins{Connectors: []connect.Connector{
		named(sink.Confluent(), "io.confluent.connect.jdbc.JdbcSinkConnector", "JDBC sink", sinkDoc+"\n"+writesDoc),
		named(sink.Debezium(), "io.debezium.connector.jdbc.JdbcSinkConnector",
			"JDBC sink for change events", debeziumDoc+"\n"+writesDoc),
		named(source.Connector(), "io.confluent.connect.jdbc.JdbcSourceConnector", "JDBC source", sourceDoc),
	}}
}
