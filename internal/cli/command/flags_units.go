package command

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/timetext"
)

// AcceptUnits makes the duration flags of a command, and its flags for properties, take what timetext.Duration
// parses. A command can therefore declare a flag with pflag's DurationVar, which knows neither 7d nor PT30S.
// Likewise, --throttle and the properties that count bytes take 50MB.
func AcceptUnits(cmd *cobra.Command) {
	propertyFlags := []string{"set", "override", "config", "topic-config", "command-property"}
	adapt := func(f *pflag.Flag) {
		switch {
		case f.Value.Type() == "duration":
			f.Value = durationFlag{f.Value}
			if f.DefValue == "0s" {
				f.DefValue = "0" // the help omits this default
			}
		case f.Value.Type() == "int64" && f.Name == "throttle":
			f.Value = byteRateFlag{f.Value}
		case f.Value.Type() == "stringArray" && slices.Contains(propertyFlags, f.Name):
			f.Value = propertyFlag{f.Value}
			if f.DefValue == "[]" {
				f.DefValue = ""
			}
		}
	}
	cmd.LocalFlags().VisitAll(adapt)
	cmd.InheritedFlags().VisitAll(adapt)
}

type durationFlag struct{ pflag.Value }

func (f durationFlag) Set(text string) error {
	d, err := timetext.Duration(text)
	if err != nil {
		return err
	}
	return f.Value.Set(d.String())
}

type byteRateFlag struct{ pflag.Value }

func (f byteRateFlag) Set(text string) error {
	bytes, ok := human.ParseBytes(strings.TrimSuffix(text, "/s"))
	if !ok {
		return errors.New("expected bytes per second, such as 50000000 or 50MB")
	}
	return f.Value.Set(strconv.FormatInt(bytes, 10))
}

type propertyFlag struct{ pflag.Value }

func (f propertyFlag) Set(pair string) error { return f.Value.Set(WithoutUnit(pair)) }

// WithoutUnit turns retention.ms=7d into retention.ms=604800000, and retention.bytes=1kB into retention.bytes=1000. It
// returns any other pair unchanged.
func WithoutUnit(pair string) string {
	key, value, isPair := strings.Cut(pair, "=")
	if !isPair {
		return pair
	}
	return key + "=" + config.WithoutUnit(key, value)
}
