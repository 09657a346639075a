package connectors

import (
	"context"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

// verification shows the last result of `ottla connect verify`, if there is one. It has keys of rows, so it is only for
// users who may read the connector's config.
func verification(r *web.Request, c *Connector) ui.Node {
	if c.Runtime == connectstatus.Java {
		return nil
	}
	all, err := web.Cached(r, "connectors/verify/"+c.Name, 2*time.Second,
		func(ctx context.Context) (connectstatus.Verifications, error) {
			return r.Connect().Verifications(ctx, c.Name)
		})
	if err != nil || (all.Latest == nil && all.Result == nil) { // the user may not, or the worker is Kafka Connect's
		return nil
	}
	return ui.Card("Verification", nil, latestRun(all.Latest), verificationResult(all.Result))
}

// latestRun describes a verification that has no result.
func latestRun(v *connectstatus.Verification) ui.Node {
	switch {
	case v == nil:
	case v.State == connectstatus.VerifyRunning:
		return ui.Notice(ui.Neutral, "A verification is running.", ui.E("p.lines", v.Progress()))
	case v.State == connectstatus.VerifyFailed:
		return ui.Notice(ui.Warn, "The latest verification has failed.", ui.E("p.lines", v.Error))
	case v.State == connectstatus.VerifyCanceled:
		return ui.Notice(ui.Neutral, "The latest verification was canceled.")
	}
	return nil
}

func verifiedBadge(state string) ui.Node {
	switch state {
	case connectstatus.VerifyEqual:
		return ui.Badge(ui.Good, "Equal")
	case connectstatus.VerifyDiffers:
		return ui.Badge(ui.Bad, "Different")
	}
	return ui.Badge(ui.Warn, "Not compared completely")
}

func verificationResult(v *connectstatus.Verification) ui.Node {
	if v == nil {
		return nil
	}
	const maxNotes = 10
	var notes []ui.Node
	var tables, keys [][]ui.Node
	for _, t := range v.Tables {
		tables = append(tables, []ui.Node{
			ui.Mono(t.Name()), verifiedBadge(t.State), ui.Int(t.Equal), ui.Int(t.Differences()), ui.Int(t.Changing),
		})
		for _, note := range slices.Concat(t.Limits, t.Advice) {
			notes = append(notes, ui.Notice(ui.Warn, t.Name(), ui.E("p.lines", note)))
		}
		for _, k := range t.Keys {
			kind := k.Kind
			if k.Repaired {
				kind += ", repaired"
			}
			keys = append(keys, []ui.Node{
				ui.Mono(t.Name()), ui.E("span.mono.value", k.Key), kind, ui.Mono(strings.Join(k.Columns, ", ")),
			})
		}
	}
	return []ui.Node{
		ui.Facts("Result", verifiedBadge(v.State), "Finished", ui.Ago(time.UnixMilli(v.Finished)), "Rows", v.Summary()),
		notes[:min(len(notes), maxNotes)],
		ui.FirstRows("verified tables", []string{"Table", "Result", "Equal", "Differing", "Changing"}, tables),
		ui.If(len(keys) > 0, ui.FirstRows("differing keys", []string{"Table", "Key", "Difference", "Columns"}, keys)),
	}
}
