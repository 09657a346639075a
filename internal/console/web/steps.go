package web

import (
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

// CommandOn is like Command, for a command such as "group delete", its operands and its flags. An
// operand may start with a hyphen.
func (r *Request) CommandOn(command string, operands []string, flags ...string) string {
	if slices.ContainsFunc(operands, func(s string) bool { return strings.HasPrefix(s, "-") }) {
		return r.Command(slices.Concat(strings.Fields(command), flags, []string{"--"}, operands)...)
	}
	return r.Command(slices.Concat(strings.Fields(command), operands, flags)...)
}

// Settle waits up to two seconds until done reports that a change is visible, so that the next page
// shows it. A change reaches the brokers and workers shortly after it is accepted.
func (r *Request) Settle(done func() bool) {
	retry.Every(50*time.Millisecond).Within(2*time.Second).Until(r.Ctx, done)
}
