package admin

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/errclass"
)

// An application's user runs doctor, and may not describe the cluster. That is no fault of the cluster, but silence
// would pass for health. So a check that cannot run becomes a warning that names it, and the other checks go on.
// Scripts know only the levels bad and warn, so a fixed wording marks these warnings instead of a third level.
const (
	NotChecked    = " could not be checked"
	deniedSuffix  = NotChecked + ": access is denied"
	SkippedPrefix = "skipped: "
)

// A Check describes a health check, for the report that it was skipped.
type Check struct {
	Subject string // what it checks, such as "free disk space"
	Right   string // the ACL that it needs, such as "Describe on the cluster"
	Remedy  string // for an error other than a denial; the default is to try again
}

// HangingTxnCheck is the check for transactions that no coordinator will complete.
var HangingTxnCheck = Check{Subject: "hanging transactions", Right: "Describe on all transactional IDs"}

// Skipped returns the warning that err has kept the check from running, or nothing if err is nil.
func (c Check) Skipped(err error) []Problem {
	switch {
	case err == nil:
		return nil
	case errclass.Denied(err):
		return c.Denied()
	}
	remedy := c.Remedy
	if remedy == "" {
		remedy = "run this again, or raise --timeout"
	}
	cause := strings.ReplaceAll(Unshard(err).Error(), "\n", "; ")
	return []Problem{{Warn, c.Subject + NotChecked + ": " + cause, SkippedPrefix + remedy}}
}

// Denied returns the warning that the user lacks the check's right.
func (c Check) Denied() []Problem {
	return []Problem{{Warn, c.Subject + deniedSuffix, SkippedPrefix + "this needs " + c.Right}}
}

// IsSkipped reports whether p only says that a check did not run.
func (p Problem) IsSkipped() bool { return strings.HasPrefix(p.Fix, SkippedPrefix) }

// IsDenied reports whether p only says that the user lacks the right for a check.
func (p Problem) IsDenied() bool { return p.IsSkipped() && strings.HasSuffix(p.What, deniedSuffix) }

// Summarize orders problems for a reader: bad ones, warnings, and then skipped checks. The checks that lack the same
// right become one line.
func Summarize(problems []Problem) []Problem {
	var bad, warnings, skipped []Problem
	subjects := make(map[string][]string) // by fix, which names the right
	for _, p := range problems {
		switch {
		case p.Level == Bad:
			bad = append(bad, p)
		case !p.IsSkipped():
			warnings = append(warnings, p)
		case !p.IsDenied():
			skipped = append(skipped, p)
		default:
			if subjects[p.Fix] == nil {
				skipped = append(skipped, p)
			}
			subjects[p.Fix] = append(subjects[p.Fix], strings.TrimSuffix(p.What, deniedSuffix))
		}
	}
	for i, p := range skipped {
		if p.IsDenied() {
			skipped[i].What = listSubjects(subjects[p.Fix]) + deniedSuffix
		}
	}
	return slices.Concat(bad, warnings, skipped)
}

func listSubjects(subjects []string) string {
	const maxListed = 10 // each of a thousand groups can be a subject
	if len(subjects) <= maxListed {
		return strings.Join(subjects, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(subjects[:maxListed], ", "), len(subjects)-maxListed)
}
