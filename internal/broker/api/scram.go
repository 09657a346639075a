package api

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// This file has the admin requests for SCRAM users; the authentication itself is in sasl.go. The credentials are part
// of the cluster's metadata, so a broker describes them from its own image and forwards changes to the controller.

// describeUserScram handles DescribeUserScramCredentials (key 50, version 0, KIP-554). It returns
// the mechanisms and iteration counts of users' credentials, never the credentials themselves. An
// empty user list selects all users.
func (c call) describeUserScram() {
	req := c.msg.(*kmsg.DescribeUserSCRAMCredentialsRequest)
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	if !c.mayCluster(acl.Describe) {
		why := denied(acl.Cluster)
		resp.ErrorCode = why.Code
		resp.ErrorMessage = errorMessage(why)
		for range req.Users {
			user := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
			// The result has no user name, as in Kafka.
			user.ErrorCode = why.Code
			user.ErrorMessage = errorMessage(why)
			resp.Results = append(resp.Results, user)
		}
		c.reply(resp)
		return
	}
	resp.ErrorMessage = new(string)                   // "" on success, as in Kafka; likewise for each user
	requested := make(map[string]int, len(req.Users)) // occurrences of each user in the request
	for _, u := range req.Users {
		requested[u.Name]++
	}
	found := make(map[string]int) // index in resp.Results
	// The metadata has one record for each user and mechanism. Collect them into one result for each user.
	for r := range c.image().ScramUsers() {
		if len(requested) > 0 && requested[r.Name] != 1 {
			continue
		}
		at, ok := found[r.Name]
		if !ok {
			at = len(resp.Results)
			found[r.Name] = at
			user := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
			user.User = r.Name
			user.ErrorMessage = new(string)
			resp.Results = append(resp.Results, user)
		}
		info := kmsg.NewDescribeUserSCRAMCredentialsResponseResultCredentialInfo()
		info.Mechanism = r.Mechanism
		info.Iterations = r.Iterations
		resp.Results[at].CredentialInfos = append(resp.Results[at].CredentialInfos, info)
	}

	// A requested user that is listed twice, or has no credential, gets an error of its own.
	for name, times := range requested {
		var err error
		switch _, ok := found[name]; {
		case times > 1:
			err = reject(kerr.DuplicateResource,
				"Cannot describe SCRAM credentials for the same user twice in a single request: %s", name)
		case !ok:
			err = reject(kerr.ResourceNotFound, "Attempt to describe a user credential that does not exist: %s", name)
		default:
			continue
		}
		user := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
		user.User = name
		user.ErrorCode = code(err)
		user.ErrorMessage = errorMessage(err)
		resp.Results = append(resp.Results, user)
	}
	slices.SortStableFunc(resp.Results, func(a, b kmsg.DescribeUserSCRAMCredentialsResponseResult) int {
		return cmp.Compare(a.User, b.User)
	})
	c.reply(resp)
}

// describeUserScramOnController responds to DescribeUserScramCredentials like Kafka's controllers,
// which advertise the API but do not implement it.
func (c call) describeUserScramOnController() {
	req := c.msg.(*kmsg.DescribeUserSCRAMCredentialsRequest)
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	resp.ErrorCode = kerr.UnknownServerError.Code
	for range req.Users {
		user := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
		user.ErrorCode = resp.ErrorCode
		resp.Results = append(resp.Results, user)
	}
	c.reply(resp)
}

// alterUserScram handles AlterUserScramCredentials (key 51, version 0, KIP-554) by forwarding it to
// the controller.
func (c call) alterUserScram() {
	req := c.msg.(*kmsg.AlterUserSCRAMCredentialsRequest)
	c.forwardAs(acl.Alter, defaultTimeout, func(code int16, why *string) kmsg.Response {
		resp := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
		// The response has one result for each user, however many changes name that user.
		seen := make(map[string]bool)
		add := func(name string) {
			if !seen[name] {
				seen[name] = true
				resp.Results = append(resp.Results,
					kmsg.AlterUserSCRAMCredentialsResponseResult{User: name, ErrorCode: code, ErrorMessage: why})
			}
		}
		for _, d := range req.Deletions {
			add(d.Name)
		}
		for _, u := range req.Upsertions {
			add(u.Name)
		}
		return resp
	})
}
