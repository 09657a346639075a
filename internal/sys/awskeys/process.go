package awskeys

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"
	"unicode"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/internal/sys/objstore"
)

// runProcess returns the key that the program in a profile's credential_process prints. No error repeats that output.
func (m Machine) runProcess(ctx context.Context, commandLine string) (v credentials.Value, _ error) {
	if !m.IsOperators { // another connector may be able to write the file that names the program
		return v, objstore.Permanent(errors.New("a connector may not run credential_process: give it a key or a role"))
	}
	words := splitWords(commandLine)
	if len(words) == 0 {
		return v, objstore.Permanent(errors.New("credential_process has an unclosed quote"))
	}
	cmd := exec.CommandContext(ctx, words[0], words[1:]...) //nolint:gosec // the operator's own file names the program
	cmd.WaitDelay = time.Second                             // a child of the program may keep the output open
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = errors.Join(ctx.Err(), fmt.Errorf("%w: %.500q", err, strings.TrimSpace(string(exit.Stderr))))
	}
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return v, fmt.Errorf("credential_process %s: %w", words[0], err)
	}
	var key struct {
		Version                                    int
		AccessKeyID, SecretAccessKey, SessionToken string
		Expiration                                 time.Time
	}
	if json.Unmarshal(out, &key) != nil || key.Version != 1 || key.AccessKeyID == "" || key.SecretAccessKey == "" {
		return v, objstore.Permanent(fmt.Errorf("credential_process %s must print JSON with the Version 1, "+
			"AccessKeyId, SecretAccessKey, and any Expiration as in 2030-01-02T03:04:05Z", words[0]))
	}
	return credentials.Value{
		AccessKeyID:     key.AccessKeyID,
		SecretAccessKey: key.SecretAccessKey,
		SessionToken:    key.SessionToken,
		Expiration:      key.Expiration,
	}, nil
}

// splitWords applies a shell's quotes and backslashes, and expands nothing. It returns nil for an unclosed quote.
func splitWords(line string) (words []string) {
	var word []rune // nil between words
	var quote rune
	isEscaped := false
	for _, r := range line + " " {
		switch {
		case isEscaped:
			if quote == '"' && r != '"' && r != '\\' {
				word = append(word, '\\')
			}
			word = append(word, r)
			isEscaped = false
		case r == '\\' && quote != '\'':
			isEscaped = true
		case r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
			word = append([]rune{}, word...)
		case quote != 0 || !unicode.IsSpace(r):
			word = append(word, r)
		case word != nil:
			words = append(words, string(word))
			word = nil
		}
	}
	if word != nil {
		return nil
	}
	return words
}
