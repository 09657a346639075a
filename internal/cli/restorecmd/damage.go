package restorecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

// waitNoticeInterval is the least time between two reports that the store is unavailable.
const waitNoticeInterval = 10 * time.Second

func (c *restoreCommand) damageFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&c.request.SkipDamaged, "skip-damaged", false,
		"accept the loss of what is missing or corrupt in the store, and restore all that is intact")
	flags.BoolVar(&c.request.TrustTiered, "trust-tiered", false,
		"check only the indexes and sizes of the tiered records that stay in the store, without reading them")
	flags.DurationVar(&c.storeTimeout, "store-timeout", restore.DefaultStoreTimeout,
		"maximum `time` that --execute and --verify wait for a store that is unavailable")
	cmd.MarkFlagsMutuallyExclusive("trust-tiered", "as", "verify", "download")
}

// waitForStore makes long work wait during an outage of the store, and report that.
func (c *restoreCommand) waitForStore() {
	timeout := c.storeTimeout
	if !c.execute && !c.verify {
		c.request.Store = restore.Retrying(c.request.Store, 0, nil)
		return
	}
	var mu sync.Mutex // several requests wait at once
	var due time.Time
	c.request.Store = restore.Retrying(c.request.Store, timeout, func(cause error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Now().Before(due) {
			return
		}
		due = time.Now().Add(waitNoticeInterval)
		command.Warning(c.line, "waiting for the store, for up to %v: %v", timeout, cause)
	})
}

// damageReport follows the plan as JSON or YAML if damage was found.
type damageReport struct {
	Complete bool           `json:"complete"` // none of the damage is a loss
	Damage   []point.Damage `json:"damage"`
}

func hasLosses(damage []point.Damage) bool { return slices.ContainsFunc(damage, point.Damage.IsLoss) }

// describeLosses returns a line of a plan for each loss.
func describeLosses(damage []point.Damage) (lines []string) {
	for _, d := range point.SortDamage(damage) {
		if d.IsLoss() {
			lines = append(lines, d.String())
		}
	}
	return lines
}

// printDamageReport prints damage for programs, if the output is for them.
func (c *restoreCommand) printDamageReport(damage []point.Damage) error {
	if format := c.String(); len(damage) == 0 || (format != "json" && format != "yaml") {
		return nil
	}
	return c.Print(c.Out, []damageReport{{Complete: !hasLosses(damage), Damage: damage}})
}

// reportFailure prints the damage that an error lists, for programs, and returns the error.
func (c *restoreCommand) reportFailure(err error) error {
	if damaged, ok := errors.AsType[*point.DamageError](err); ok {
		return errors.Join(err, c.printDamageReport(damaged.Damage))
	}
	return err
}

// printDamage ends the output of a restore that has succeeded.
func (c *restoreCommand) printDamage(damage []point.Damage) error {
	if len(damage) == 0 {
		return nil
	}
	fmt.Fprintln(c.report(), "\nmissing or corrupt in the backup:")
	for _, d := range damage {
		fmt.Fprintln(c.report(), " ", output.Escape(d.String()))
	}
	if hasLosses(damage) {
		c.Warn("the restore has losses, which --skip-damaged has accepted; keep their list")
	} else {
		c.Warn("the backup is damaged, but nothing that was requested is lost")
	}
	return c.printDamageReport(damage)
}

// findDamage reads a whole point. It returns a *point.DamageError for any damage, also if nothing is lost.
func (c *restoreCommand) findDamage(ctx context.Context, reader *point.Reader, progress restore.Progress) error {
	skipped, err := restore.SkippedPoints(ctx, c.request.Store, reader.Point, c.request.Selector)
	if err != nil {
		return err
	}
	damage, err := restore.Verify(ctx, reader, progress)
	if err != nil {
		return fmt.Errorf("the check is incomplete: %w", err)
	}
	if damage = append(skipped, damage...); len(damage) > 0 {
		return fmt.Errorf("the backup of %s failed the check:\n%w",
			pointTime(reader.Point), &point.DamageError{Damage: damage})
	}
	return nil
}
