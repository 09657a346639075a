package cli

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

func TestAcceptLossGivesUpIntactRecordsOnlyWithConsent(t *testing.T) {
	replicas := []admin.Replica{{Broker: 1}, {Broker: 2}}
	plan := &admin.Loss{Best: replicas[0], Replicas: replicas, Surplus: []model.Offset{0, 6}}
	for opts, refused := range map[lossOptions]bool{
		{}:                                   false,
		{execute: true}:                      true,
		{execute: true, discardIntact: true}: false,
	} {
		var warnings strings.Builder
		if err := checkSurplus(command.Host{Err: &warnings}, plan, opts); (err != nil) != refused {
			t.Errorf("%+v: error %v, want a refusal: %t", opts, err, refused)
		}
		if want := "broker 2 has 6 intact offsets that broker 1 lacks"; !strings.Contains(warnings.String(), want) {
			t.Errorf("%+v: printed %q, want %q", opts, warnings.String(), want)
		}
	}
}
