package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
)

// Feature is a feature's finalized level, and the levels that one broker supports.
type Feature struct {
	Name    string `json:"feature"`
	Level   int16  `json:"level"`
	Min     int16  `json:"min"`
	Max     int16  `json:"max"`
	Release string `json:"release,omitempty"` // the name of the level of metadata.version
}

// Features lists the features of the cluster by name.
func (c *Client) Features(ctx context.Context) ([]Feature, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = "ottla"
	req.ClientSoftwareVersion = "1"
	resp, err := req.RequestWith(ctx, c.cl)
	if err == nil {
		err = ResponseError(resp.ErrorCode, nil)
	}
	if err != nil {
		return nil, err
	}
	levels := make(map[string]int16)
	for _, f := range resp.FinalizedFeatures {
		levels[f.Name] = f.MaxVersionLevel
	}
	features := []Feature{}
	for _, s := range resp.SupportedFeatures {
		f := Feature{Name: s.Name, Level: levels[s.Name], Min: s.MinVersion, Max: s.MaxVersion}
		if f.Name == feature.MetadataVersion && feature.Check(f.Name, f.Level) == nil {
			f.Release = feature.MetadataVersionName(f.Level)
		}
		features = append(features, f)
	}
	slices.SortStableFunc(features, func(a, b Feature) int { return strings.Compare(a.Name, b.Name) })
	return features, nil
}

// FeatureChange is a change of a feature's finalized level.
type FeatureChange struct {
	Name string `json:"feature"`
	From int16  `json:"from"`
	To   int16  `json:"to"`
}

// PlanFeatures parses settings such as group.version=1 or metadata.version=4.1.
func PlanFeatures(features []Feature, settings []string) (changes []FeatureChange, err error) {
	levels := make(map[string]int16)
	for _, f := range features {
		levels[f.Name] = f.Level
	}
	for _, setting := range settings {
		name, word, _ := strings.Cut(setting, "=")
		from, ok := levels[name]
		if !ok {
			return nil, fmt.Errorf("unknown or repeated feature %q; `ottla cluster feature list` shows the names", name)
		}
		delete(levels, name)
		n, err := strconv.ParseUint(word, 10, 15)
		to := int16(n)
		if err != nil && name == feature.MetadataVersion {
			to, err = feature.ParseMetadataVersion(word)
		} else if err != nil {
			err = fmt.Errorf("invalid level in %q: expected %s=NUMBER", setting, name)
		}
		if err != nil {
			return nil, ArgumentError{err}
		}
		changes = append(changes, FeatureChange{name, from, to})
	}
	return changes, nil
}

// UpdateFeatures applies the changes, or only lets the controller validate them. A downgrade must not
// lose metadata.
func (c *Client) UpdateFeatures(ctx context.Context, changes []FeatureChange, validateOnly bool) error {
	const (
		upgrade       = 1
		safeDowngrade = 2
	)
	ctx, cancel := c.Step(ctx)
	defer cancel()
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.ValidateOnly = validateOnly
	for _, m := range changes {
		u := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
		u.Feature = m.Name
		u.MaxVersionLevel = m.To
		u.UpgradeType = upgrade
		if m.To < m.From || m.To == 0 {
			u.UpgradeType = safeDowngrade
			u.AllowDowngrade = true
		}
		req.FeatureUpdates = append(req.FeatureUpdates, u)
	}
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	errs := []error{ResponseError(resp.ErrorCode, resp.ErrorMessage)}
	for _, r := range resp.Results {
		if err := ResponseError(r.ErrorCode, r.ErrorMessage); err != nil && errs[0] == nil {
			errs = append(errs, fmt.Errorf("%s: %w", r.Feature, err))
		}
	}
	return errors.Join(errs...)
}
