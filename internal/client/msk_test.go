package client

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sys/vfs"
)

const mskBroker = "b-1.shop.abc123.c2.kafka.eu-west-1.amazonaws.com"

// useStaticKeys replaces the AWS environment, so that no test can look for the machine's credentials.
func useStaticKeys(t *testing.T) {
	t.Helper()
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AWS_") || name == "KAFKA_OPTS" {
			t.Setenv(name, "")
		}
	}
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, caller, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
		caller, _, _ = strings.Cut(caller, "/")
		id := strings.Join([]string{caller, r.FormValue("RoleArn"), r.FormValue("RoleSessionName")}, "-")
		fmt.Fprintf(w, `<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult>
			<Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>secret of %[1]s</SecretAccessKey>
			<SessionToken>a+b/c=</SessionToken></Credentials></AssumeRoleResult></AssumeRoleResponse>`, id)
	}))
	t.Cleanup(sts.Close)
	file := filepath.Join(t.TempDir(), "credentials")
	const profile = "[shop]\naws_access_key_id=file\naws_secret_access_key=secret of file\n"
	if err := os.WriteFile(file, []byte(profile), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_ACCESS_KEY_ID", "env")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret of env")
}

// signedBy checks a request as a broker in eu-west-1 does, by Signature Version 4. It returns the ID of the key.
func signedBy(t *testing.T, host string, query url.Values) string {
	t.Helper()
	signature := query.Get("X-Amz-Signature")
	query.Del("X-Amz-Signature")
	query.Del("User-Agent")
	id, scope, _ := strings.Cut(query.Get("X-Amz-Credential"), "/")
	request := fmt.Sprintf("GET\n/\n%s\nhost:%s\n\nhost\n%x", query.Encode(), host, sha256.Sum256(nil))
	date := query.Get("X-Amz-Date")
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", date, scope, sha256.Sum256([]byte(request)))
	key := []byte("AWS4secret of " + id)
	for _, part := range []string{date[:8], "eu-west-1", "kafka-cluster", "aws4_request", text} {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	if fmt.Sprintf("%x", key) != signature || query.Get("Action") != "kafka-cluster:Connect" {
		t.Errorf("invalid signature for %s: %v", host, query)
	}
	return id
}

// logInToMSK returns the ID of the key with which properties log in.
func logInToMSK(t *testing.T, props map[string]string, fs vfs.FS) (string, error) {
	t.Helper()
	mechanism, err := saslMechanism(props, fs)
	if err != nil {
		return "", err
	}
	if mechanism.Name() != props["sasl.mechanism"] {
		t.Errorf("the mechanism is %s", mechanism.Name())
	}
	_, first, err := mechanism.Authenticate(t.Context(), mskBroker+":9098")
	if err != nil {
		return "", err
	}
	if _, token, isToken := strings.Cut(string(first), "auth=Bearer "); isToken {
		text, _ := base64.RawURLEncoding.DecodeString(strings.TrimRight(token, "\x01"))
		query, isForRegion := strings.CutPrefix(string(text), "https://kafka.eu-west-1.amazonaws.com/?")
		values, err := url.ParseQuery(query)
		if err != nil || !isForRegion {
			t.Fatalf("the token is %q", text)
		}
		return signedBy(t, "kafka.eu-west-1.amazonaws.com", values), nil
	}
	var fields map[string]string
	if err := json.Unmarshal(first, &fields); err != nil {
		t.Fatal(err)
	}
	values := url.Values{"Action": {fields["action"]}, "X-Amz-SignedHeaders": {fields["x-amz-signedheaders"]}}
	for name, value := range fields {
		if strings.HasPrefix(name, "x-amz-") && name != "x-amz-signedheaders" {
			values.Set(http.CanonicalHeaderKey(name), value)
		}
	}
	return signedBy(t, mskBroker, values), nil
}

// mskProperties returns both forms of the properties of aws-msk-iam-auth.
func mskProperties(options string) []map[string]string {
	const library = "software.amazon.msk.auth.iam."
	const module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
	return []map[string]string{{
		"sasl.mechanism":      "AWS_MSK_IAM",
		"sasl.jaas.config":    library + "IAMLoginModule required " + options + ";",
		clientHandlerProperty: library + "IAMClientCallbackHandler",
	}, {
		"sasl.mechanism":      "OAUTHBEARER",
		"sasl.jaas.config":    module + " required " + options + ";",
		loginHandlerProperty:  library + "IAMOAuthBearerLoginCallbackHandler",
		clientHandlerProperty: library + "IAMOAuthBearerLoginCallbackHandler",
	}}
}

func TestMSKLoginIsSignedWithTheSelectedKey(t *testing.T) {
	useStaticKeys(t)
	for _, c := range [][2]string{
		{``, "env"},
		{`awsProfileName="shop" awsDebugCreds=true`, "file"},
		{`awsRoleArn="role" awsStsRegion="eu-west-1"`, "env-role-aws-msk-iam-auth"},
		{`awsRoleArn="role" awsRoleSessionName="s" awsRoleAccessKeyId="own" awsRoleSecretAccessKey="x"`, "own-role-s"},
	} {
		for _, props := range mskProperties(c[0]) {
			if got, err := logInToMSK(t, props, vfs.OS()); got != c[1] {
				t.Errorf("%v: signed by %q, %v; want %s", props, got, err, c[1])
			}
		}
	}
}

func TestMSKLoginNamesWhatItCannotUse(t *testing.T) {
	useStaticKeys(t)
	for _, c := range [][2]string{
		{`awsProfileName="missing"`, "profile missing"},
		{`awsRoleARN="role"`, "awsRoleARN is not supported"},
		{`awsShouldUseFips=true`, "awsShouldUseFips is not supported"},
		{`awsRoleArn="role" awsRoleAccessKeyId="own"`, "require each other"},
		{`awsRoleArn="role" awsStsRegion="eu-west-1/"`, "invalid awsStsRegion"},
		{`awsAddDefaultProviders=false`, "awsProfileName or awsRoleArn is required"},
	} {
		for _, props := range mskProperties(c[0]) {
			if _, err := logInToMSK(t, props, vfs.OS()); !strings.Contains(fmt.Sprint(err), c[1]) {
				t.Errorf("%v: got %v; want %s", props, err, c[1])
			}
		}
	}
}
