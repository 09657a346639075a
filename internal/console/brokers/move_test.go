package brokers

import (
	"errors"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
)

func TestMovesAreDescribed(t *testing.T) {
	moves := []admin.Move{
		{From: []int32{1, 2}, To: []int32{2, 1}},
		{From: []int32{1, 2}, To: []int32{1, 3}},
		{From: []int32{1, 2}, To: []int32{3, 2}},
	}
	for want, node := range map[string]ui.Node{
		"2 leaderships and copies 2 replicas with 5 MB.": loadSummary(moves, admin.MoveBytes{Copied: 5e6}, nil),
		"2 leaderships and copies 2 replicas.":           loadSummary(moves, admin.MoveBytes{}, errors.New("no size")),
		"Uneven load":                                    runningMoves([]admin.RunningMove{{Reason: "load"}}),
	} {
		if got := string(ui.Render(node, "")); !strings.Contains(got, want) {
			t.Errorf("%q is missing from %s", want, got)
		}
	}
}
