package mirror

import (
	"maps"
	"slices"

	"ottla.dev/ottla/internal/metadata/image"
)

// This file keeps a standby's own topic configs from spreading to the other cluster when the two swap roles.
//
// Say a standby was created with `--topic-config retention.ms=3600000`, and is promoted. The former source becomes the
// standby and copies the topic's configs, but must not shorten its own retention to that hour. Yet if an operator later
// sets another retention on the promoted topic, the former source must follow. So a promotion stores the values in
// Topic.OwnConfigs, and a config is exempt from copying for as long as it keeps the stored value.

// OwnConfigsOf returns the overrides that a mirror has for the keys of the standby's TopicConfigs. A key without an
// override has an empty value.
func (s Standby) OwnConfigsOf(img *image.Image, topic string) map[string]string {
	own := maps.Clone(s.TopicConfigs)
	for key := range own {
		own[key] = overridesOf(img, topic)[key]
	}
	return own
}

// OwnKeys returns the sorted keys of OwnConfigs that still have the stored value.
func (t Topic) OwnKeys(img *image.Image, topic string) []string {
	hasChanged := func(key string) bool { return overridesOf(img, topic)[key] != t.OwnConfigs[key] }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.OwnConfigs)), hasChanged)
}

func overridesOf(img *image.Image, topic string) map[string]string {
	return img.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})
}
