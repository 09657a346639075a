package spec

import "testing"

func TestAStartAppliesOnlyToItsTopic(t *testing.T) {
	const text = "shop.t/01000000000000000000000000000000/5:7/deletes"
	start, err := parseStart(text)
	if err != nil || start.String() != text {
		t.Fatalf("got %v, %v", start, err)
	}
	s := &Spec{starts: map[string]Start{start.Topic: start}}
	for name, c := range map[string]struct {
		topic     string
		id        [16]byte
		partition int32
		want      int64
	}{
		"the topic":                      {"shop.t", [16]byte{1}, 1, 7},
		"an added partition":             {"shop.t", [16]byte{1}, 2, 0},
		"a topic that was created again": {"shop.t", [16]byte{2}, 0, 0},
		"another topic":                  {"shop.u", [16]byte{1}, 0, 0},
	} {
		if got, _ := s.StartOf(c.topic, c.id, c.partition); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
	for _, invalid := range []string{"shop.t", "shop.t/01/x/rows", "shop.t/01/5/other"} {
		if _, err := parseStart(invalid); err == nil {
			t.Errorf("%s is accepted", invalid)
		}
	}
}

func TestPendingStarts(t *testing.T) {
	config := map[string]string{StartsProperty: "shop.t/01/5/rows, shop.u///pending"}
	if got := PendingStarts(config); len(got) != 1 || got[0] != "shop.u" {
		t.Errorf("got %q", got)
	}
	if start, err := parseStart("shop.u///pending"); err != nil || start.Offsets != nil {
		t.Errorf("got %v, %v", start, err)
	}
}
