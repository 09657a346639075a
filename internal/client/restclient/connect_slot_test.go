package restclient

import "testing"

func TestSlotOf(t *testing.T) {
	const postgres = "io.debezium.connector.postgresql.PostgresConnector"
	for _, c := range []struct{ class, property, value, want string }{
		{postgres, "slot.name", "shop", "shop"},
		{postgres, "snapshot.mode", "initial", "debezium"},
		{"Postgres", "slot.name", "shop", "shop"},
		{postgres, "snapshot.mode", "initial_only", ""},
		{postgres, "slot.drop.on.stop", "TRUE", ""},
		{"io.debezium.connector.mysql.MySqlConnector", "slot.name", "shop", ""},
	} {
		if got := SlotOf(map[string]string{"connector.class": c.class, c.property: c.value}); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
