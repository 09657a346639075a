package controller

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/metadata/image"
)

// checkShareWaits validates the change of a group's configs from old to next. Apache Kafka ignores the back-off, the
// fixed delay and the order by key of a share group. As a leader, such a broker would deliver records early without a
// sign.
func checkShareWaits(img *image.Image, old, next map[string]string) *apiError {
	for _, key := range []string{config.ShareBackoffKey, config.ShareDelayKey} {
		if ms, _ := parseInt(strings.TrimSpace(next[key])); ms == 0 || next[key] == old[key] {
			continue
		}
		if ids := img.BrokersWithout(feature.ShareWaits); len(ids) > 0 {
			return reject(kerr.InvalidConfig, "%s cannot be set: brokers %v run Apache Kafka, "+
				"and would deliver the records at once. Migrate or unregister them first.", key, ids)
		}
	}
	const byKey = "key"
	starts := strings.TrimSpace(next[config.ShareOrderKey]) == byKey && old[config.ShareOrderKey] != byKey
	if ids := img.BrokersWithout(feature.ShareOrder); starts && len(ids) > 0 {
		return reject(kerr.InvalidConfig, "%s cannot be set: brokers %v would deliver the records in any order. "+
			"Upgrade, migrate or unregister them first.", config.ShareOrderKey, ids)
	}
	return nil
}
