package awskeys

import (
	"cmp"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// serveRoles stands for STS and for a container's metadata service. The ID of a role's key shows who has assumed it.
func serveRoles(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		fmt.Fprint(w, `{"AccessKeyId":"container","SecretAccessKey":"s"}`)
		return
	}
	_, caller, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
	caller, _, _ = strings.Cut(caller, "/")
	id := cmp.Or(caller, r.FormValue("WebIdentityToken")) + "-" + r.FormValue("RoleArn") + "." +
		r.FormValue("RoleSessionName") + r.FormValue("ExternalId")
	fmt.Fprintf(w, `<%[1]sResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><%[1]sResult><Credentials>
		<AccessKeyId>%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey></Credentials></%[1]sResult></%[1]sResponse>`,
		r.FormValue("Action"), id)
}

func TestProfileAssumesItsRole(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(serveRoles))
	defer server.Close()
	const (
		key  = "aws_access_key_id=user;aws_secret_access_key=s;"
		role = "[default];role_arn = r;"
	)
	for _, c := range []struct {
		credentials, config string // with semicolons for line ends
		isConnector         bool
		want, wantErr       string
	}{
		{credentials: role + key + "source_profile=default", want: "user-r.ottla"},
		{credentials: "[default];" + key, config: role + "source_profile=default", want: "user-r.ottla"},
		{credentials: role + key, want: "user"},
		{
			credentials: "[b];" + key,
			config: role +
				"source_profile=a;role_session_name=n;external_id=X;[profile a];role_arn=q;source_profile=b",
			want: "user-q.ottla-r.nX",
		},
		{config: "[default];region=eu-west-1", want: "container"},
		{config: role + "web_identity_token_file=token", want: "jwt-r.ottla"},
		{config: role + "credential_source=EcsContainer", want: "container-r.ottla"},
		{config: role + "credential_source=EcsContainer", isConnector: true, wantErr: InstanceRoleVariable},
		{config: "[default];credential_process=true", isConnector: true, wantErr: "may not run credential_process"},
		{config: role + "source_profile=default", wantErr: "cycle"},
		{config: role + "source_profile=a;[a];" + key, wantErr: "source_profile a has neither"},
		{credentials: role + key + "source_profile=default;mfa_serial=1", wantErr: "mfa_serial"},
	} {
		env := map[string]string{
			"HOME":                               "home",
			"AWS_ENDPOINT_URL_STS":               server.URL,
			"AWS_CONTAINER_CREDENTIALS_FULL_URI": server.URL,
			"AWS_EC2_METADATA_SERVICE_ENDPOINT":  server.URL,
		}
		files := map[string]string{"home/.aws/credentials": c.credentials, "home/.aws/config": c.config, "token": "jwt"}
		m := Machine{
			Region: "eu-west-1",
			Getenv: func(name string) string { return env[name] },
			ReadFile: func(name string) ([]byte, error) {
				if files[name] == "" {
					return nil, fs.ErrNotExist
				}
				return []byte(strings.ReplaceAll(files[name], ";", "\n")), nil
			},
		}
		source := m.UsualChain
		if c.isConnector {
			source = m.ConnectorChain("a key")
		}
		v, err := source(&credentials.CredContext{Client: server.Client(), Context: t.Context()})
		if v.AccessKeyID != c.want || !strings.Contains(fmt.Sprint(err), c.wantErr) {
			t.Errorf("%+v: got %q, %v", c, v.AccessKeyID, err)
		}
	}
}

func TestSplitWords(t *testing.T) {
	for line, want := range map[string]string{
		` a  "b c"d 'e\' "" f\ g "\"\n"`: `["a" "b cd" "e\\" "" "f g" "\"\\n"]`,
		`a "b`:                           `[]`,
	} {
		if got := fmt.Sprintf("%q", splitWords(line)); got != want {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}
