package sink

import (
	"testing"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

func TestATopicHasTheTableOfTheJavaConnector(t *testing.T) {
	for _, c := range []struct {
		debezium      bool
		dialect       database.Dialect
		format, topic string
		schema, table string
	}{
		{false, database.Postgres, "${topic}", "sales.Orders", "sales", "Orders"},
		{false, database.Postgres, `shop.sales."a.${topic}"`, "orders", "sales", "a.orders"},
		{false, database.MySQL, "copy_${topic}", "orders", "shop", "copy_orders"},
		{false, database.SQLite, "${topic}", "sales.orders", "", "sales.orders"},
		{true, database.Postgres, "${topic}", "sales.Orders", "", "sales_orders"},
		{true, database.MySQL, "${topic}", "sales.Orders", "shop", "sales_Orders"},
	} {
		got, err := newMapper(t, c.debezium, c.dialect).tableID(c.format, c.topic)
		if err != nil || got != (database.TableID{Schema: c.schema, Name: c.table}) {
			t.Errorf("%+v: got %v, error %v", c, got, err)
		}
	}
}
