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

// rightsRemedy follows a standbyctl.RightsError.
const rightsRemedy = "Correct that, or add --accept-rights"

// acceptFlags adds the flags that accept the effects of a promotion.
func acceptFlags(cmd *cobra.Command, loss, rights *bool) {
	cmd.Flags().BoolVar(loss, "accept-loss", false, "go on although topics would keep their records for less time")
	cmd.Flags().BoolVar(rights, "accept-rights", false,
		"go on although clients would have rights that the source denies or has revoked")
}

// printStandbyEffects prints the effects of a plan to standard error, like its warnings. where is the cluster that they apply to.
func printStandbyEffects(h command.Host, effects standbyop.Effects, where string) {
	printEffectLines(h.Err, "rights "+where, effects.Rights)
	printEffectLines(h.Err, "rights "+where, effects.Excess)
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

// isRefusal reports whether a promotion has ended because the user has not accepted its effects.
func isRefusal(err error) bool {
	return errors.As(err, new(*standbyctl.LossError)) || errors.As(err, new(*standbyctl.RightsError))
}

// refuse prints the plan of a promotion or failover whose error isRefusal, and adds the remedy.
func (p *standbyPromotion) refuse(err error, printPlan func() error) error {
	if !p.req.Execute || !p.form.IsText() {
		if printErr := printPlan(); printErr != nil {
			return printErr
		}
	}
	remedy := "Add --keep-retention to give the topics the source's values, or --accept-loss"
	if errors.As(err, new(*standbyctl.RightsError)) {
		remedy = rightsRemedy
	}
	return command.ExitError(3, fmt.Errorf("nothing was changed, because %w\n%s", err, remedy))
}
