package config

import (
	"errors"
	"io/fs"
	"maps"
	"strings"
	"testing"
)

// testSources holds the environment and the files from which the tests resolve references.
var testSources = Sources{
	Env: func(name string) (string, bool) {
		v, ok := map[string]string{"ZONE": "eu-1", "SECRET": "hunter2", "NESTED": "${env:SECRET}"}[name]
		return v, ok
	},
	ReadFile: func(name string) ([]byte, error) {
		b, ok := map[string]string{
			"/etc/kafka/secrets": "user=alice\npassword=p:w=1\n", "/run/secrets/pin": "1234", "/bad": "a=\\u00zz",
		}[name]
		if !ok {
			return nil, fs.ErrNotExist
		}
		return []byte(b), nil
	},
}

func TestReferencesAreResolved(t *testing.T) {
	declared := map[string]string{
		"config.providers":               "env,secrets,dir",
		"config.providers.env.class":     envProvider,
		"config.providers.secrets.class": fileProvider,
		"config.providers.dir.class":     dirProvider,
	}
	for in, want := range map[string]string{
		"${env:ZONE}":                            "eu-1",
		"a-${env:ZONE}-${env:ZONE}":              "a-eu-1-eu-1",
		"${secrets:/etc/kafka/secrets:password}": "p:w=1",
		"${dir:/run/secrets:pin}":                "1234",
		"${env:NESTED}":                          "${env:SECRET}", // resolved only once, as in Kafka
		"${vault:x:y}":                           "${vault:x:y}",
		"${}${env":                               "${}${env",
		"$env{x}":                                "$env{x}",
		"${a${env:ZONE}":                         "${aeu-1",
	} {
		props := maps.Clone(declared)
		props["broker.rack"] = in
		got, err := Resolve(props, testSources)
		if err != nil || got["broker.rack"] != want {
			t.Errorf("%s: %q %v, want %q", in, got["broker.rack"], err, want)
		}
		if props["broker.rack"] != in {
			t.Error("Resolve changed the map it was given")
		}
	}
}

func TestWithoutConfigProvidersReferencesStay(t *testing.T) {
	got, err := Resolve(map[string]string{"broker.rack": "${env:ZONE}"}, testSources)
	if err != nil || got["broker.rack"] != "${env:ZONE}" {
		t.Errorf("%v %v", got, err)
	}
}

func TestUnresolvableReferencesAreErrorsWithoutSecrets(t *testing.T) {
	for _, c := range []struct{ ref, more, want string }{
		{"${env:NOSUCH}", "", "variable is not set"},
		{"${env:SECRET:x}", "", "expected only an environment variable name"},
		{"${file:/etc/kafka/secrets}", "", "expected a path and a key"},
		{"${file:/etc/kafka/secrets:nosuch}", "", "key not found"},
		{"${file:/nosuch:x}", "", "not exist"},
		{"${file:/bad:x}", "", "not a properties file"},
		{"${directory:/run/secrets:../secrets/pin}", "", "invalid file name"},
		{
			"${env:SECRET}",
			"config.providers.env.param.allowlist.pattern=ZO.*",
			"not allowed by config.providers.env.param.allowlist.pattern",
		},
		{
			"${file:/etc/kafka/secrets:user}",
			"config.providers.file.param.allowed.paths=/etc/other,/etc/kaf",
			"not allowed by config.providers.file.param.allowed.paths",
		},
		{
			"${file:/etc/kafka/../kafka/secrets:user}",
			"config.providers.file.param.allowed.paths=/run",
			"not allowed by config.providers.file.param.allowed.paths",
		},
		{"x", "config.providers.file.param.allowed.paths=relative", "paths must be absolute"},
		{"x", "config.providers.env.param.allowlist.pattern=(", "missing closing"},
		{"x", "config.providers.env.class=my.Vault", "must be one of: " + envProvider},
	} {
		props := map[string]string{"config.providers": "env,file,directory", "broker.rack": c.ref}
		if key, val, ok := strings.Cut(c.more, "="); ok {
			props[key] = val
		}
		_, err := Resolve(props, testSources)
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s %s: %v, want %q", c.ref, c.more, err, c.want)
		}
	}
	props := map[string]string{
		"config.providers":                          "file",
		"config.providers.file.param.allowed.paths": "/etc/kafka",
		"broker.rack":                               "${file:/etc/kafka/secrets:user}",
	}
	if got, err := Resolve(props, testSources); err != nil || got["broker.rack"] != "alice" {
		t.Errorf("an allowed path: %v %v", got, err)
	}
	if _, err := Resolve(props, Sources{}); err == nil {
		t.Error("a file was read by nobody")
	}
}

func TestUnresolvedReferencesDoNotBecomeValues(t *testing.T) {
	props := profile("config.providers", "env", "broker.rack", "${env:ZONE}")
	_, _, err := Load(props)
	var v *ValueError
	if !errors.As(err, &v) || !strings.Contains(err.Error(), "was not resolved") {
		t.Errorf("%v", err)
	}
	resolved, err := Resolve(props, testSources)
	if err != nil {
		t.Fatal(err)
	}
	if got := mustLoad(t, resolved).String(BrokerRack); got != "eu-1" {
		t.Errorf("rack %q", got)
	}
}

func TestEscapedPasswordsSurviveJAAS(t *testing.T) {
	props := map[string]string{
		"config.providers":                        "env",
		"config.providers.env.param.ottla.escape": "jaas",
		"login": `Module required a="${env:PASSWORD}" b='${env:PASSWORD}';`,
	}
	for stored, want := range map[string]string{
		`a"b'c\d\n;e=f, ${env:X} /* é`: `a"b'c\d\n;e=f, ${env:X} /* é`,
		`" user_other="x`:              `" user_other="x`,
		`ends with \`:                  `ends with \`,
		" spaces \n":                   " spaces ",
		"windows\r\n":                  "windows",
		"two\nlines\n\n":               "two\nlines\n",
	} {
		resolved, err := Resolve(props, Sources{Env: func(string) (string, bool) { return stored, true }})
		if err != nil {
			t.Fatal(err)
		}
		if reference.MatchString(resolved["login"]) {
			t.Errorf("%q looks like a reference", resolved["login"])
		}
		login, err := ParseJAAS(resolved["login"])
		if err != nil || !maps.Equal(login.Options, map[string]string{"a": want, "b": want}) {
			t.Errorf("%q: got %v, %v", stored, login, err)
		}
	}
	props["config.providers.env.param.ottla.escape"] = "json"
	if _, err := Resolve(props, testSources); err == nil || !strings.Contains(err.Error(), "must be jaas") {
		t.Errorf("an unknown escape: got %v", err)
	}
}

func TestErrorsHideTheSecretsOfAListener(t *testing.T) {
	props := Default()
	props["config.providers"] = "env"
	props["listener.name.plaintext.plain.sasl.jaas.config"] = `Module required a="hunter2" b="${env:B}";`
	_, _, err := Load(props)
	if err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v", err)
	}
}
