package connectstatus

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/metadata/stale"
)

func TestEachEndingHasItsOwnCause(t *testing.T) {
	for cause, want := range map[string]string{
		stale.Dropped:     `the table "s.t" was dropped or renamed; if its last rows`,
		stale.Renamed:     `the table "s.t" was renamed to "s.u"; capture and use the new name`,
		stale.Unpublished: `the publication of connector "c" lacks the table "s.t"; see`,
		stale.Deselected:  `connector "c" no longer captures the table "s.t"; if its last rows`,
		stale.Deleted:     `connector "c" was deleted; if its last rows`,
		stale.Refilling:   `connector "c" has yet to read all rows of the table "s.t"; see`,
	} {
		mark := stale.Mark{Connector: "c", Namespace: "s", Table: "t", Cause: cause, NewName: "s.u"}
		if got := Ending("p.s.t", mark); !mark.Ended() || got.State != cause || !strings.HasPrefix(got.String(), want) {
			t.Errorf("%s: got %q, want %q", cause, got, want)
		}
	}
}

func TestOnlyTheTopicsOfTablesAreNamedByAConfig(t *testing.T) {
	config := map[string]string{"topic.prefix": "shop", "database.hostname": "db"}
	for topic, want := range map[string]bool{
		"shop.public.orders":       true,
		"shop.public.orders.retry": false,
		"shop.eu.public.orders":    false,
		"shop.schema-history":      false,
		"shopping.public.orders":   false,
	} {
		if got := NamesTopic(config, topic); got != want {
			t.Errorf("%s: got %v", topic, got)
		}
	}
}
