package standbyctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/metadata/standbyop"
)

// This file has what a reversal must observe if the source runs the first release with standbys. That adopts only the
// topics that its filter selects, and ignores standbyop.CreateRequest.Optional.

// isFirstRelease recognizes that release by the operation that it lacks. The request names no standby, so it changes
// nothing. Other errors are left to the requests that follow.
func (c *Cluster) isFirstRelease(ctx context.Context) bool {
	_, err := c.Login(ctx, standbyop.CreateRequest{})
	return errors.Is(err, ErrUnsupported)
}

// reversal plans for the topics that have been promoted, except those that match a pattern in exclude, and those that
// the source cannot adopt.
func (s *survey) reversal(exclude []string) (reversal, error) {
	var unadoptable []string
	for { // fewer topics can lead to another filter
		r, err := s.reversalWithout(exclude, unadoptable)
		r.unadoptable = unadoptable
		if err != nil || !s.isSourceFirstRelease {
			return r, err
		}
		selects, err := r.definition.Topics.Selector()
		if err != nil {
			return r, err
		}
		unselected := slices.DeleteFunc(r.named(Rewind), selects)
		if len(unselected) == 0 {
			return r, nil
		}
		unadoptable = append(unadoptable, unselected...)
	}
}

// warnings names the topics that the source cannot adopt.
func (r *reversal) warnings() []string {
	if len(r.unadoptable) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the source runs an earlier release, and cannot copy these promoted topics, because a "+
		"filter excludes them: %s; to include them, upgrade it and run `ottla standby failback %s --no-switch` "+
		"before you switch back", strings.Join(r.unadoptable, ", "), r.definition.Name)}
}

// reverseWithoutOptional repeats a reversal that has failed, with a filter that excludes the optional topics that have
// caused that. If there are none, it returns the failure.
func (p *Pair) reverseWithoutOptional(
	ctx context.Context, s *survey, optional []string, failure error,
) (warnings []string, _ error) {
	problems, _ := errors.AsType[ProblemsError](failure)
	var failed []string
	for _, name := range optional {
		isAboutTopic := func(text string) bool { return strings.HasPrefix(text, "topic "+name+": ") }
		if slices.ContainsFunc(problems, isAboutTopic) {
			failed = append(failed, name)
		}
	}
	if len(failed) == 0 {
		return nil, failure
	}
	r, err := s.reversal(only(failed).Include)
	if err != nil || !r.pending {
		return nil, failure
	}
	if err := p.reverse(ctx, s, &r, refusal{p.Name}); err != nil {
		return nil, err
	}
	return []string{fmt.Sprintf("the source runs an earlier release, and cannot wait until it can copy these topics, "+
		"so its standby excludes them: %s (%v); correct that, and run `ottla standby create %s` there without "+
		"that filter", strings.Join(failed, ", "), problems, p.Name)}, nil
}
