package secret

import (
	"slices"
	"strings"
	"testing"
)

// Each name is followed by the tests that match it. A name that loses one reveals a value that a release hides.
func TestNames(t *testing.T) {
	tests := map[string]func(string) bool{
		"strict":   Strict,
		"cautious": Cautious,
		"header":   Header,
	}
	for name, matching := range map[string]string{
		"db.password":                "strict cautious header",
		"client.secret":              "strict cautious header",
		"session-token":              "strict cautious header",
		"DB.PASSWORD":                "strict cautious header",
		"db.passwd":                  "strict cautious",
		"sftp.passphrase":            "strict cautious",
		"aws.secret.access.key":      "strict cautious header",
		"s3.secret-access-key":       "strict cautious header",
		"aws.secret.key":             "strict cautious header",
		"ssl.keystore.key":           "strict cautious",
		"api.key":                    "strict cautious",
		"X-Api-Key":                  "strict cautious header",
		"snowflake.private.key":      "strict cautious",
		"master.key":                 "strict cautious",
		"azure.account.key":          "strict cautious",
		"s3.sse.customer.key":        "strict cautious",
		"catalog.credential":         "strict cautious header",
		"gcs.credentials":            "strict cautious header",
		"gcs.credentials.json":       "strict cautious header",
		"adls.sas-token.acct":        "strict cautious header",
		"adls.connection-string":     "strict cautious",
		"gcs.decryption-key":         "strict cautious",
		"keyfile":                    "strict cautious",
		"ssl.key.pem":                "strict cautious",
		"sasl.jaas.config":           "strict cautious",
		"basic.auth.user.info":       "strict cautious",
		"sts.role.external.id":       "strict cautious",
		"query.masked":               "strict cautious",
		"sensitive.headers":          "strict cautious",
		"Authorization":              "strict cautious header",
		"password.file":              "cautious header",
		"passphrase.file":            "cautious",
		"db.pwd":                     "cautious",
		"db.pass":                    "cautious",
		"card.pin":                   "cautious",
		"azure.sas":                  "cautious",
		"sentry.dsn":                 "cautious",
		"secret.name":                "cautious header",
		"jaas.file":                  "cautious",
		"user.info.file":             "cautious",
		"authorization.type":         "cautious header",
		"keyfile.path":               "cautious",
		"connection.string":          "cautious",
		"token.value":                "cautious header",
		"token.string":               "cautious header",
		"credential.value":           "cautious header",
		"http.headers":               "cautious",
		"confluent.license":          "cautious",
		"access.key":                 "cautious",
		"sasKey":                     "cautious",
		"s3.sse.key":                 "cautious",
		"license.key":                "cautious",
		"ssl.key":                    "cautious",
		"signing.key":                "cautious",
		"encryption.key":             "cautious",
		"auth.key":                   "cautious",
		"shared.key":                 "cautious",
		"client.key":                 "cautious",
		"service.key":                "cautious",
		"user_alice":                 "cautious",
		"ca.pem":                     "cautious",
		"output.format.key":          "",
		"oauth2.token.url":           "header",
		"credentials.provider.class": "header",
		"Cookie":                     "cautious header",
		"X-Hub-Signature":            "header",
		"X-Hmac":                     "header",
		"X-JWT":                      "cautious header",
		"X-Auth":                     "header",
		"X-Authentication":           "header",
		"X-Access-Key":               "cautious header",
		"X-Auth-Key":                 "cautious header",
		"topics":                     "",
		"key.converter":              "",
		"bypass":                     "",
		"mapping":                    "",
		"aws.access.key.id":          "",
		"Idempotency-Key":            "",
		"Author":                     "",
	} {
		for test, matches := range tests {
			if want := slices.Contains(strings.Fields(matching), test); matches(name) != want {
				t.Errorf("%s: the %s test returns %t", name, test, !want)
			}
		}
	}
}
