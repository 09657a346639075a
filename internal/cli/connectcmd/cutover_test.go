package connectcmd

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/servicetopic"
)

func TestChooseSink(t *testing.T) {
	sink := map[string]string{copyOfProperty: "shop", "connection.url": "jdbc:postgresql://db/replica"}
	one := map[string]map[string]string{"shop": {}, "a": sink, "lake": {copyOfProperty: "shop"}}
	for _, c := range []struct {
		source, chosen string
		configs        map[string]map[string]string
		ended          []string
		want           string
	}{
		{"shop", "", one, nil, "a <nil>"},
		{"shop", "lake", one, nil, "with --sink: a"},
		{"a", "", one, nil, "cutover shop --sink a"},
		{"other", "", one, nil, "there is no source connector other"},
		// Repeating the command must not end the copy to the next target.
		{"shop", "", one, []string{"b"}, "with --sink: b, a"},
		{"shop", "b", one, []string{"b"}, "b <nil>"},
		{"shop", "", nil, []string{"b"}, "b <nil>"},
	} {
		if got := fmt.Sprintln(chooseSink(c.source, c.chosen, c.configs, c.ended)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestFindUsersOfASource(t *testing.T) {
	configs := map[string]map[string]string{
		"shop":      {"topic.prefix": "shop", "slot.name": "s", "publication.name": "p"},
		"ending":    {copyOfProperty: "shop"},
		"lake":      {copyOfProperty: "shop"},
		"search":    {"topics.regex": `.*\.orders`},
		"twin":      {"slot.name": "t", "publication.name": "p"},
		"unrelated": {"topics": "shopping.carts"},
	}
	views := []servicetopic.Job{
		{Name: "totals", Uses: []string{"shop.public.orders"}},
		{Name: "carts", Uses: []string{"shopping.carts"}},
	}
	users := findUsers("shop", "ending", configs, []string{"shop.public.orders", "shopping.carts"}, views)
	want := "connector lake; connector search; connector twin, which shares its slot or publication; SQL view totals"
	if got := strings.Join(users, "; "); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
