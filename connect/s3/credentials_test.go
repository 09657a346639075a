package s3

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/connect"
)

// envHost allows its variables, and the files that are not named "denied".
type envHost struct {
	connect.Host
	env map[string]string
}

func (h envHost) LookupEnv(name string) (string, bool) {
	value, ok := h.env[name]
	return value, ok
}

func (h envHost) Path(name string) (string, error) {
	if filepath.Base(name) == "denied" {
		return "", errors.New("access is denied")
	}
	return filepath.EvalSymlinks(name)
}

// identityService stands in for STS and the metadata services.
func identityService(w http.ResponseWriter, r *http.Request) {
	const sts = `<%[1]sResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><%[1]sResult><Credentials><AccessKeyId>%[2]s</AccessKeyId>` +
		`<SecretAccessKey>s</SecretAccessKey><Expiration>2000-01-01T00:00:00Z</Expiration></Credentials></%[1]sResult></%[1]sResponse>`
	const role = `{"AccessKeyId":%q,"SecretAccessKey":"s","Token":"t","Expiration":"2000-01-01T00:00:00Z"}`
	switch session := r.Header.Get("X-Aws-Ec2-Metadata-Token") == "session"; {
	case r.FormValue("WebIdentityToken") == "jwt" && r.FormValue("RoleArn") == "arn":
		fmt.Fprintf(w, sts, "AssumeRoleWithWebIdentity", "web")
	case r.FormValue("ExternalId") == "x" && strings.Contains(r.Header.Get("Authorization"), "Credential=env/"):
		fmt.Fprintf(w, sts, "AssumeRole", "assumed")
	case r.URL.Path == "/container" && r.Header.Get("Authorization") == "jwt":
		fmt.Fprintf(w, role, "container")
	case r.Method == http.MethodPut && r.URL.Path == "/latest/api/token":
		fmt.Fprint(w, "session")
	case session && r.URL.Path == "/latest/meta-data/iam/security-credentials/":
		fmt.Fprint(w, "role")
	case session && r.URL.Path == "/latest/meta-data/iam/security-credentials/role":
		fmt.Fprintf(w, role, "instance")
	default:
		w.WriteHeader(http.StatusForbidden)
	}
}

func TestCredentials(t *testing.T) {
	var calls atomic.Int64
	service := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		identityService(w, r)
	}))
	dir := t.TempDir()
	r := newRig(t, startFake(t, false))
	const profiles = "[default]\naws_access_key_id = file\naws_secret_access_key = s\n[other]\n" +
		"aws_access_key_id=other\naws_secret_access_key=s\n"
	for name, text := range map[string]string{"token": "jwt\n", "profiles": profiles, "denied": profiles} {
		r.check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "process") // which the worker does not allow
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	const (
		keys     = "AWS_ACCESS_KEY_ID=env AWS_SECRET_ACCESS_KEY=s"
		provider = "s3.credentials.provider."
	)
	for _, c := range []struct {
		env, settings, want string
		calls               int64 // for two requests; the service's credentials have always expired
	}{
		{"", "", "no AWS credentials", 0},
		{
			"",
			provider + "class=com.amazonaws.auth.InstanceProfileCredentialsProvider",
			"OTTLA_S3_INSTANCE_ROLE=true",
			0,
		},
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI=" + service + "/container", "", "no AWS credentials", 0},
		{keys, "", "Credential=env/", 0},
		{keys, "aws.access.key.id=static aws.secret.access.key=s", "Credential=static/", 0},
		{"AWS_SHARED_CREDENTIALS_FILE=DIR/profiles", "", "Credential=file/", 0},
		{
			keys + " AWS_SHARED_CREDENTIALS_FILE=DIR/profiles AWS_PROFILE=other",
			provider + "class=ProfileCredentialsProvider",
			"Credential=other/",
			0,
		},
		{"AWS_SHARED_CREDENTIALS_FILE=DIR/denied", "", "access is denied", 0},
		{"AWS_WEB_IDENTITY_TOKEN_FILE=DIR/denied AWS_ROLE_ARN=arn", "", "access is denied", 0},
		{"AWS_WEB_IDENTITY_TOKEN_FILE=DIR/token AWS_ROLE_ARN=arn", "", "Credential=web/", 2},
		{
			keys,
			provider + "class=" + assumeRoleClass + " " + provider + "sts.role.arn=arn " + provider +
				"sts.role.external.id=x",
			"Credential=assumed/",
			2,
		},
		{"OTTLA_S3_INSTANCE_ROLE=true", "", "Credential=instance/", 6},
		{
			"OTTLA_S3_INSTANCE_ROLE=true AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=DIR/token AWS_CONTAINER_CREDENTIALS_FULL_URI=" +
				service + "/container",
			"",
			"Credential=container/",
			2,
		},
	} {
		// Every case has both addresses, so that not even a fault could reach a real service.
		vars := map[string]string{"AWS_ENDPOINT_URL_STS": service, "AWS_EC2_METADATA_SERVICE_ENDPOINT": service}
		for _, v := range strings.Fields(c.env) {
			name, value, _ := strings.Cut(v, "=")
			vars[name] = strings.Replace(value, "DIR", dir, 1)
		}
		env := r.env(append([]string{"aws.access.key.id=", "aws.secret.access.key="}, strings.Fields(c.settings)...)...)
		env.Host = envHost{env.Host, vars}
		s, err := newSink(env, nil)
		r.check(err)
		got := ""
		r.faults(func(req *http.Request) fault {
			got = req.Header.Get("Authorization")
			return pass
		})
		calls.Store(0)
		problems := append(s.check(t.Context(), 0), s.check(t.Context(), 0)...)
		r.faults(nil)
		if got += fmt.Sprint(problems); !strings.Contains(got, c.want) || calls.Load() != c.calls {
			t.Errorf("%s %s: got %s after %d calls, want %s after %d",
				c.env, c.settings, got, calls.Load(), c.want, c.calls)
		}
		s.Close()
	}
}

// minio-go gets credentials without the request's deadline, and holds a lock meanwhile.
func TestSilentCredentialsService(t *testing.T) {
	var silent atomic.Bool
	service := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !silent.Swap(false) {
			identityService(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice a closed connection
		<-r.Context().Done()
	}))
	const provider = "s3.credentials.provider."
	r := newRig(t, startFake(t, false))
	for _, class := range []string{assumeRoleClass, "InstanceProfileCredentialsProvider"} {
		env := r.env(
			"aws.access.key.id=",
			"aws.secret.access.key=",
			"ottla.s3.timeout.ms=400",
			provider+"class="+class,
			provider+"sts.role.arn=arn",
			provider+"sts.role.external.id=x",
		)
		env.Host = envHost{env.Host, map[string]string{
			"AWS_ENDPOINT_URL_STS": service, "AWS_EC2_METADATA_SERVICE_ENDPOINT": service,
			"AWS_ACCESS_KEY_ID": "env", "AWS_SECRET_ACCESS_KEY": "s", "OTTLA_S3_INSTANCE_ROLE": "true",
		}}
		s, err := newSink(env, nil)
		r.check(err)
		silent.Store(true)
		r.check(connect.Errors(s.check(t.Context(), 1000)))
		s.Close()
	}
}
