package controller

import (
	"fmt"
	"maps"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// A feature level, such as metadata.version, switches on behaviour and record formats for the whole cluster. If an
// operator raised it halfway through a rolling upgrade, the nodes with the old release could no longer read the
// metadata log. Every node therefore registers the levels that it supports, and this file accepts a change only if all
// registered nodes support the new level.

// Upgrade types of UpdateFeatures v1+.
const (
	upgradeOnly     = 1
	safeDowngrade   = 2
	unsafeDowngrade = 3
)

// updateFeatures handles UpdateFeatures v0-2 (KIP-584, KIP-1022). It applies all requested levels
// or none. The error messages are Kafka's, because its tools print them.
func (c *Controller) updateFeatures(env Env, req *kmsg.UpdateFeaturesRequest) Result {
	resp := kmsg.NewPtrUpdateFeaturesResponse()
	levels := maps.Collect(env.Image.Features()) // the levels after the update, for checking dependencies
	for _, u := range req.FeatureUpdates {
		levels[u.Feature] = u.MaxVersionLevel
	}
	var recs []record.Metadata
	for _, u := range req.FeatureUpdates {
		kind := u.UpgradeType
		if req.Version == 0 {
			kind = upgradeOnly
		}
		now := env.Image.Feature(u.Feature)
		// kraft.version is stored in the log's control records, so the image does not have it.
		if u.Feature == feature.KRaftVersion {
			now = env.KRaft
		}
		if why := c.checkLevel(env.Image, u.Feature, now, u.MaxVersionLevel, kind, levels); why != "" {
			resp.ErrorCode = kerr.InvalidUpdateVersion.Code
			resp.ErrorMessage = text(
				"The update failed for all features since the following feature had an error: " + why)
			resp.Results = nil
			return Result{Response: resp}
		}
		if u.MaxVersionLevel != now {
			recs = append(recs, c.levelRecords(env.Image, u.Feature, u.MaxVersionLevel)...)
		}
		if req.Version <= 1 {
			r := kmsg.NewUpdateFeaturesResponseResult()
			r.Feature = u.Feature
			r.ErrorMessage = text("NONE")
			resp.Results = append(resp.Results, r)
		}
	}
	if req.ValidateOnly {
		recs = nil
	}
	return Result{Records: recs, Response: resp}
}

// checkLevel returns the reason why a feature cannot change from level now to next, or "" if it
// can.
func (c *Controller) checkLevel(
	img *image.Image, name string, now, next int16, kind int8, levels map[string]int16,
) string {
	invalid := func(format string, args ...any) string {
		return fmt.Sprintf("Invalid update version %d for feature %s. ", next, name) + fmt.Sprintf(format, args...)
	}
	switch {
	case kind != upgradeOnly && kind != safeDowngrade && kind != unsafeDowngrade:
		return invalid("The controller does not support the given upgrade type.")
	case next < 0:
		return invalid("A feature version cannot be less than 0.")
	}
	if why := c.unsupportedBy(img, name, next); why != "" {
		return invalid("%s", why)
	}
	if _, ok := feature.Lookup(name); !ok {
		return invalid("Feature %s not found.", name)
	}
	if next < now && kind == upgradeOnly {
		return invalid("Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.")
	}
	if next > now && kind != upgradeOnly {
		return invalid("Can't upgrade the version of this feature with the upgrade type of a downgrade.")
	}
	// During a migration, Apache Kafka must be able to take the cluster back, and may not support a higher level.
	if next > now && c.migrating() {
		return invalid("%s", finishMigrationFirst)
	}
	if need := feature.Requires(name, next); levels[feature.MetadataVersion] < need {
		return invalid("%s could not be set to %d because it depends on %s level %d",
			name, next, feature.MetadataVersion, need)
	}
	// Two features have further rules. kraft.version cannot change, and metadata.version can be lowered only if no
	// metadata would be lost.
	switch {
	case name == feature.KRaftVersion && next < now:
		return invalid("Can't downgrade the version of this feature.")
	case name == feature.KRaftVersion && next > now:
		return invalid("Upgrading kraft.version on a quorum with static voters is not supported yet.")
	case name != feature.MetadataVersion:
		return ""
	case next >= now || feature.MetadataDowngradeSafe(now, next):
		return ""
	case kind == safeDowngrade:
		return fmt.Sprintf("Unsupported metadata.version downgrade from %d to %d. "+
			"Refusing to perform the requested downgrade because it might delete metadata information.", now, next)
	}
	return fmt.Sprintf(
		"Unsupported metadata.version downgrade from %d to %d. Unsafe metadata downgrade is not supported in this version.",
		now, next)
}

const finishMigrationFirst = "The cluster could no longer return to Apache Kafka; run `ottla migrate finish` first."

// migrating reports whether the cluster is in a migration from Apache Kafka that can still be reversed.
func (c *Controller) migrating() bool { return c.cfg.Migrating != nil && c.cfg.Migrating() }

// unsupportedBy returns a message that names a node (this controller, a broker or another
// controller) that does not support a feature level, or "" if all support it.
func (c *Controller) unsupportedBy(img *image.Image, name string, level int16) string {
	if why := checkSupport(fmt.Sprintf("Local controller %d", c.cfg.NodeID), name, level, c.cfg.Supported); why != "" {
		return why
	}
	// Fenced brokers count too, because they could not register again at a level that they lack.
	for b := range img.Brokers() {
		if why := checkSupport(fmt.Sprintf("Broker %d", b.ID), name, level, b.Features); why != "" {
			return why
		}
	}
	for ctl := range img.Controllers() {
		if ctl.ID == c.cfg.NodeID {
			continue
		}
		if why := checkSupport(fmt.Sprintf("Controller %d", ctl.ID), name, level, ctl.Features); why != "" {
			return why
		}
	}
	return ""
}

func checkSupport(requester, name string, level int16, have []image.FeatureRange) string {
	lo, hi := supports(have, name)
	switch {
	case level >= lo && level <= hi:
		return ""
	case hi == 0:
		return requester + " does not support this feature."
	}
	return fmt.Sprintf("%s only supports versions %d-%d", requester, lo, hi)
}

// supports returns the range that a node registered for a feature. An unlisted feature is supported
// only at level 0, except for metadata.version, which defaults to its minimum level. ottla.liveness
// is never finalized, so it is always reported as 0 to 0.
func supports(have []image.FeatureRange, name string) (lo, hi int16) {
	if name == feature.Liveness {
		return 0, 0
	}
	for _, f := range have {
		if f.Name == name {
			return f.Min, f.Max
		}
	}
	if name == feature.MetadataVersion {
		return feature.MetadataMin, feature.MetadataMin
	}
	return 0, 0
}

// levelRecords returns the records for a feature level change. Enabling eligible leader replicas
// also clears any stale ELR and sets a single min.insync.replicas for all brokers (KIP-966).
func (c *Controller) levelRecords(img *image.Image, name string, level int16) []record.Metadata {
	r := record.NewFeatureLevelRecord()
	r.Name = name
	r.FeatureLevel = level
	recs := []record.Metadata{r}
	if name != feature.EligibleLeaderVersion || level == 0 {
		return recs
	}
	all := image.ConfigResource{Type: image.BrokerConfig}
	if _, set := img.Config(all)[minInsyncKey]; !set {
		recs = append(recs, configRecord(all, minInsyncKey, fmt.Sprint(c.cfg.MinInsync)))
	}
	recs = append(recs, c.originWithELR(img)...)
	for res, configs := range img.Configs() {
		if _, set := configs[minInsyncKey]; set && res.Type == image.BrokerConfig && res.Name != "" {
			gone := configRecord(res, minInsyncKey, "")
			gone.Value = nil
			recs = append(recs, gone)
		}
	}
	return append(recs, record.NewClearElrRecord())
}
