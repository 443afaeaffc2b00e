package s3store

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"time"

	"github.com/minio/minio-go/v7"
)

// maxClockSkew is the difference of clocks beyond which S3 refuses a signature.
const maxClockSkew = 15 * time.Minute

// serverObserver notes the server's clock, because not every server names it as the reason for a refusal.
type serverObserver struct {
	next http.RoundTripper
	skew time.Duration // at the last response
}

func (o *serverObserver) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := o.next.RoundTrip(request)
	if err == nil {
		if at, err := http.ParseTime(response.Header.Get("Date")); err == nil {
			o.skew = time.Since(at).Abs().Round(time.Second)
		}
	}
	return response, err
}

// explain returns the cause of a failed request and its remedy, or nil for nil.
func (s *store) explain(err error, bucket string) error {
	if response, ok := errors.AsType[minio.ErrorResponse](err); ok {
		return explainResponse(response, bucket, s.server.skew)
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("the server's certificate is not accepted (%w): check backup.s3.ca_file and this machine's clock", untrusted.Err)
	}
	if failed, ok := errors.AsType[*url.Error](err); ok && s.ctx.Err() == nil {
		return fmt.Errorf("no response from %s (%s): check the server and backup.s3.endpoint", s.client.EndpointURL(), failed.Err.Error())
	}
	return err
}

// explainResponse leaves out the server's message, which can quote a session token.
func explainResponse(r minio.ErrorResponse, bucket string, skew time.Duration) error {
	if r.Code == "RequestTimeTooSkewed" || r.StatusCode == http.StatusForbidden && skew >= maxClockSkew {
		return fmt.Errorf("this machine's clock differs from the server's by %v: enable time synchronisation on both", skew)
	}
	switch r.Code {
	case "NoSuchKey":
		return fs.ErrNotExist
	case "NoSuchBucket", "InvalidBucketName":
		return fmt.Errorf("there is no bucket %s: check its name and backup.s3.endpoint", bucket)
	case "PathStyleDomainForbidden":
		return errors.New("the server refuses a bucket in the path: set backup.s3.virtual_host to true")
	case "InvalidObjectState":
		return errors.New("the object is archived: restore it in the object store, and exclude the backups from the lifecycle rule that changes the storage class")
	case "InvalidAccessKeyId":
		return errors.New("the server does not know the access key: correct aws_access_key_id")
	case "SignatureDoesNotMatch":
		return errors.New("the secret key is wrong, or a proxy has changed the request: correct aws_secret_access_key")
	case "AccessDenied":
		return fmt.Errorf("access is denied: check the name of the bucket %s, and that the key may list it and get, put and delete objects", bucket)
	case "AuthorizationHeaderMalformed", "PermanentRedirect", "InvalidRegion":
		return fmt.Errorf("the bucket is in another region (%.40q): correct backup.s3.region", r.Region)
	}
	return fmt.Errorf("the server responded with status %d and the code %.60q", r.StatusCode, r.Code)
}
