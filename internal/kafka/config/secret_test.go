package config

import (
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/finding"
)

func secretProperties() []string {
	keys := []string{
		"listener.name.inner.plain.sasl.jaas.config", "kafkastore.ssl.key.password", "sasl.password", "ssl.key.pem",
		"value.converter.basic.auth.user.info", "sasl.oauthbearer.client.secret",
	}
	for _, p := range brokerTable().rows {
		if p.Sensitive() {
			keys = append(keys, p.Name)
		}
	}
	return keys
}

func TestSecretsNeedNoDeclarationOfBuiltInProviders(t *testing.T) {
	for _, key := range secretProperties() {
		for written, want := range map[string]string{
			"${env:SECRET}":                       "hunter2",
			"a${env:SECRET}b":                     "ahunter2b",
			"${file:/etc/kafka/secrets:password}": "p:w=1",
			"${directory:/run/secrets:pin}":       "1234",
			"${dir:/run/secrets:pin}":             "1234",
			"${env:NESTED}":                       "${env:SECRET}",
			// These are passwords.
			"pa${ss": "pa${ss", "${pass}": "${pass}", "x7${q:9}k": "x7${q:9}k", "${q:9}k": "${q:9}k",
		} {
			got, err := Resolve(map[string]string{key: written}, testSources)
			if err != nil || got[key] != want {
				t.Errorf("%s=%s: got %q, %v, want %q", key, written, got[key], err, want)
			}
		}
	}
}

func TestUnresolvedReferenceIsNoSecret(t *testing.T) {
	for _, key := range secretProperties() {
		for written, want := range map[string]string{
			"${env:NOSUCH}":  "variable is not set",
			"${vault:a/b:c}": "declare it in config.providers",
			`Module required user_a="hunter2" user_b="${vault:b}";`: "declare it in config.providers",
			"user:${vault:b}": "declare it in config.providers",
		} {
			resolved, err := Resolve(profile(key, written), testSources)
			if key == string(OttlaBackupKey) { // the node starts all the same
				want = "cannot be resolved"
				var passphrase string
				if passphrase, err = mustLoad(t, resolved).BackupKey(); passphrase != "" {
					t.Errorf("%s is the backup key", passphrase)
				}
			}
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s=%s: got %v, want %q", key, written, err, want)
			}
		}
	}
}

func TestPlaceholderIsNoBackupKey(t *testing.T) {
	for written, isKey := range map[string]bool{
		"${BACKUP_KEY}": false, "$(BACKUP_KEY)": false, `"${BACKUP_KEY}"`: false, "x7${q}k": true, "$ecret": true,
	} {
		key, err := mustLoad(t, profile(string(OttlaBackupKey), written)).BackupKey()
		if (key == written) != isKey || (err == nil) != isKey || IsUnresolvedKey(written) == isKey {
			t.Errorf("%s: got the key %q, %v", written, key, err)
		}
	}
}

func TestPlaceholderInASecretIsAWarning(t *testing.T) {
	for key, written := range map[string]string{
		"delegation.token.secret.key": "${TOKEN_KEY}",
		"sasl.jaas.config":            loginClasses[Plain] + ` required user_a="${PASSWORD}";`,
	} {
		_, warnings, err := Load(profile(key, written))
		isReported := slices.ContainsFunc(warnings, func(w finding.Finding) bool {
			return w.Subject == key && strings.Contains(w.What, "placeholder")
		})
		if err != nil || !isReported {
			t.Errorf("%s: got %v, %v", key, warnings, err)
		}
	}
}

func TestUndeclaredProviderKeepsItsAllowlist(t *testing.T) {
	props := map[string]string{"config.providers.env.param.allowlist.pattern": "ZONE", "sasl.password": "${env:SECRET}"}
	if _, err := Resolve(props, testSources); err == nil || !strings.Contains(err.Error(), "not allowed") {
		t.Errorf("got %v", err)
	}
}

func TestUnresolvedReferenceInAJAASFileIsNoPassword(t *testing.T) {
	for password, isValid := range map[string]bool{"${set}": true, "a${b": true, "${unset}": false, "${env:A}": false} {
		module := loginClasses[Plain] + ` required username="a" password="` + password + `" user_a="` + password + `";`
		jvm := ReadJVM(Sources{
			Env: func(string) (string, bool) { return "-Dset=secret -D" + JAASFileProperty + "=jaas", true },
			ReadFile: func(string) ([]byte, error) {
				return []byte("KafkaServer {" + module + "}; KafkaClient {" + module + "};"), nil
			},
		})
		_, clientErr := jvm.ClientLogin(Plain)
		props := Default()
		props["listeners"] = "PLAINTEXT://127.0.0.1:1,USERS://127.0.0.1:2,CONTROLLER://127.0.0.1:3"
		props["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"
		props["sasl.enabled.mechanisms"] = Plain
		_, _, nodeErr := jvm.Load(props)
		for _, err := range []error{clientErr, nodeErr} {
			if (err == nil) != isValid || err != nil && !strings.Contains(err.Error(), "unresolved reference") {
				t.Errorf("%s: %v", password, err)
			}
		}
	}
}
