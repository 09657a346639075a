package standbycmd

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// maxEffectLines is how many effects of one kind the text of a plan lists.
const maxEffectLines = 20

func acceptLossFlag(cmd *cobra.Command, accept *bool) {
	cmd.Flags().BoolVar(accept, "accept-loss", false, "go on although topics would keep their records for less time")
}

// printStandbyEffects prints the effects of a plan to standard error, like its warnings. where is the cluster that they apply to.
func printStandbyEffects(h command.Host, effects standbyop.Effects, where string) {
	printEffectLines(h.Err, "rights "+where, effects.Rights)
	printEffectLines(h.Err, "retention "+where, effects.Losses)
}

func printPromotionEffects(h command.Host, result standbyctl.Promotion, where string) {
	printStandbyEffects(h, result.Effects, where)
	var kept []string
	for _, l := range result.Kept {
		kept = append(kept, fmt.Sprintf("topic %s keeps %s=%s instead of %s", l.Topic, l.Config, l.Before, l.After))
	}
	printEffectLines(h.Err, "retention "+where, kept)
}

func printEffectLines[T any](w io.Writer, label string, effects []T) {
	for _, effect := range effects[:min(len(effects), maxEffectLines)] {
		fmt.Fprintf(w, "%s: %s\n", label, output.Escape(fmt.Sprint(effect)))
	}
	if more := len(effects) - maxEffectLines; more > 0 {
		fmt.Fprintf(w, "%s: %d more, which -o json lists\n", label, more)
	}
}

func isLossRefusal(err error) bool { return errors.As(err, new(*standbyctl.LossError)) }

// refuseLoss prints the plan of a promotion or failover that a standbyctl.LossError has ended, and adds the remedy.
func (p *standbyPromotion) refuseLoss(err error, printPlan func() error) error {
	if !p.req.Execute || !p.form.IsText() {
		if printErr := printPlan(); printErr != nil {
			return printErr
		}
	}
	return command.ExitError(3, fmt.Errorf("nothing was changed, because %w\n"+
		"Add --keep-retention to give the topics the source's values, or --accept-loss", err))
}
