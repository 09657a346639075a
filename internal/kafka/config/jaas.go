package config

import (
	"errors"
	"fmt"
	"strings"
)

// LoginModule is one entry of a JAAS configuration, the format in which Kafka configures SASL
// credentials and users:
//
//	org.apache.kafka.common.security.plain.PlainLoginModule required
//	    username="admin" password="secret" user_alice="alice-secret";
type LoginModule struct {
	Class   string
	Options map[string]string

	unresolved error // set if a secret in the JAAS file is a reference
}

// userOption is the prefix of the options that define a user's password.
const userOption = "user_"

// Users returns the passwords by user name, from the user_<name> options.
func (m *LoginModule) Users() map[string]string {
	users := make(map[string]string)
	for key, password := range m.Options {
		if name, ok := strings.CutPrefix(key, userOption); ok {
			users[name] = password
		}
	}
	return users
}

// ErrJAAS is wrapped by every error of ParseJAAS. The errors quote only option names, because the
// rest of the input may be secret.
var ErrJAAS = errors.New("invalid JAAS configuration (expected: Class required option=\"value\" …;)")

// ParseJAAS parses the value of sasl.jaas.config, which contains exactly one login module.
func ParseJAAS(text string) (*LoginModule, error) {
	t := jaasText{left: text}
	m, err := t.module()
	t.space()
	if err == nil && t.left != "" {
		return nil, fmt.Errorf("%w: unexpected text after the first ;", ErrJAAS)
	}
	return m, err
}

// module reads one login module, including its semicolon.
func (t *jaasText) module() (*LoginModule, error) {
	m := &LoginModule{Options: make(map[string]string)}
	m.Class = t.word()
	switch flag := t.word(); {
	case m.Class == "" || flag == "":
		return nil, fmt.Errorf(
			"%w: it must start with a class name and one of required, requisite, sufficient, optional", ErrJAAS)
	case !strings.EqualFold(flag, "required") && !strings.EqualFold(flag, "requisite") &&
		!strings.EqualFold(flag, "sufficient") && !strings.EqualFold(flag, "optional"):
		return nil, fmt.Errorf(
			"%w: the class name must be followed by one of required, requisite, sufficient, optional", ErrJAAS)
	}
	for !t.symbol(';') {
		key, _ := t.value() // a name such as "user_a@b" is quoted
		if key == "" || !t.symbol('=') {
			return nil, fmt.Errorf("%w: option %d is not name=value, or the ; at the end is missing",
				ErrJAAS, len(m.Options)+1)
		}
		value, ok := t.value()
		if !ok {
			return nil, fmt.Errorf("%w: the value of option %s is missing, or its quote is not closed", ErrJAAS, key)
		}
		m.Options[key] = value
	}
	return m, nil
}

// jaasText is a scanner over the unread part of a JAAS configuration.
type jaasText struct {
	left string
	stop string // further characters that end a word
}

// space skips whitespace and comments.
func (t *jaasText) space() {
	for {
		t.left = strings.TrimLeft(t.left, " \t\r\n\f")
		switch {
		case strings.HasPrefix(t.left, "//"):
			_, t.left, _ = strings.Cut(t.left, "\n")
		case strings.HasPrefix(t.left, "/*"):
			_, t.left, _ = strings.Cut(t.left[2:], "*/")
		default:
			return
		}
	}
}

// symbol consumes c if it is the next character, and reports whether it was.
func (t *jaasText) symbol(c byte) bool {
	t.space()
	if t.left == "" || t.left[0] != c {
		return false
	}
	t.left = t.left[1:]
	return true
}

// word reads up to the next whitespace, quote, = or ;. It returns "" if there is no word.
func (t *jaasText) word() string {
	t.space()
	end := strings.IndexAny(t.left, " \t\r\n\f=;\"'"+t.stop)
	if end < 0 {
		end = len(t.left)
	}
	w := t.left[:end]
	t.left = t.left[end:]
	return w
}

// value reads a word or a quoted string. Inside quotes, a backslash escapes the next character by
// Java's rules.
func (t *jaasText) value() (string, bool) {
	t.space()
	if t.left == "" || t.left[0] != '"' && t.left[0] != '\'' {
		w := t.word()
		return w, w != ""
	}
	quote := t.left[0]
	var out strings.Builder
	for s := t.left[1:]; s != ""; s = s[1:] {
		switch {
		case s[0] == quote:
			t.left = s[1:]
			return out.String(), true
		case s[0] == '\n':
			return "", false
		case s[0] == '\\' && len(s) > 1:
			c, n := escaped(s[1:])
			out.WriteByte(c)
			s = s[n:]
		default:
			out.WriteByte(s[0])
		}
	}
	return "", false
}

// escaped decodes the escape sequence at the start of s, which follows a backslash. It returns the
// byte and the length of the sequence.
func escaped(s string) (byte, int) {
	if i := strings.IndexByte("abfnrtv", s[0]); i >= 0 {
		return "\a\b\f\n\r\t\v"[i], 1
	}
	n := 0
	v := 0
	for n < len(s) && n < 3 && '0' <= s[n] && s[n] <= '7' && v*8+int(s[n]-'0') < 256 {
		v = v*8 + int(s[n]-'0')
		n++
	}
	if n > 0 {
		return byte(v), n
	}
	return s[0], 1
}
