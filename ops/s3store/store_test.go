package s3store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const file = "s3://bucket/a.mqb"

// storeAt returns a store whose server is handler. TestBackupToS3 in test/e2e has a real one.
func storeAt(t *testing.T, handler http.HandlerFunc) backup.Storage {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		handler(w, r)
	}))
	t.Cleanup(server.Close)
	return For(t.Context(), config.S3{Endpoint: server.URL, Region: "test"}, file)
}

func writeZeros(size int, result error) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(make([]byte, size))
		return errors.Join(err, result)
	}
}

func TestFailedSourceCreatesNoObject(t *testing.T) {
	for size, want := range map[int]string{0: "", smallPartSize: "", smallPartSize + 1: "POST PUT DELETE "} {
		requests := make(chan string, 10)
		s := storeAt(t, func(w http.ResponseWriter, r *http.Request) {
			requests <- r.Method + " "
			fmt.Fprint(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
		})
		_, err := s.Write(file, writeZeros(size, io.ErrUnexpectedEOF))
		var got strings.Builder
		for len(requests) > 0 {
			got.WriteString(<-requests)
		}
		if !errors.Is(err, io.ErrUnexpectedEOF) || got.String() != want {
			t.Errorf("%d bytes: got the requests %q and %v", size, &got, err)
		}
	}
}

func TestPartsHoldTheStatedSize(t *testing.T) {
	var total int64
	for sent := range maxParts {
		size := partSize(sent)
		if size < 5<<20 || size > 256<<20 { // S3's minimum, and the memory that the manual states
			t.Fatalf("part %d has %d bytes", sent+1, size)
		}
		total += int64(size)
	}
	if total < 500<<30 {
		t.Errorf("a file can have only %d GiB", total>>30)
	}
}

func TestUploadChangesToLargeParts(t *testing.T) {
	s := storeAt(t, func(http.ResponseWriter, *http.Request) {}).(*store)
	require.NoError(t, s.connect())
	u := upload{store: s, bucket: "bucket", key: "a", id: "1", parts: make([]minio.CompletePart, smallParts-1)}
	require.NoError(t, writeZeros(2*smallPartSize+1, nil)(&u))
	if len(u.parts) != smallParts || len(u.buffer) != smallPartSize+1 || cap(u.buffer) != largePartSize {
		t.Errorf("%d parts are sent, and the buffer has %d of %d bytes", len(u.parts), len(u.buffer), cap(u.buffer))
	}
}

func TestUploadIsChecked(t *testing.T) {
	s := storeAt(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "short") })
	if _, err := s.Write(file, writeZeros(9, nil)); !strings.Contains(fmt.Sprint(err), "has 5 bytes, but 9") {
		t.Errorf("got %v", err)
	}
}

func TestBrokenDownloadIsNoDamage(t *testing.T) {
	in, err := storeAt(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "100") }).Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if _, err := backup.Read(in, nil); !errors.Is(err, backup.ErrDownload) || errors.Is(err, backup.ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

func TestDownloadResumes(t *testing.T) {
	const content = "0123456789"
	in, err := storeAt(t, func(w http.ResponseWriter, r *http.Request) {
		whole := httptest.NewRecorder()
		whole.Header().Set("ETag", `"1"`)
		http.ServeContent(whole, r, "", time.Time{}, strings.NewReader(content))
		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)
		_, _ = w.Write(whole.Body.Next(3))
	}).Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if got, err := io.ReadAll(in); string(got) != content || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestRefusalsAreNamed(t *testing.T) {
	for _, tt := range []struct {
		code, want string
		skew       time.Duration
	}{
		{"RequestTimeTooSkewed", "clock differs from the server's by 1h", time.Hour},
		{"AccessDenied", "clock differs", -time.Hour},
		{"AccessDenied", "access is denied", 0},
		{"NoSuchBucket", "there is no bucket bucket", 0},
		{"PathStyleDomainForbidden", "backup.s3.virtual_host", 0},
		{"InvalidObjectState", "is archived", 0},
		{"InvalidToken", `status 403 and the code "InvalidToken"`, 0},
	} {
		s := storeAt(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", time.Now().Add(-tt.skew).UTC().Format(http.TimeFormat))
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>hush</Message></Error>", tt.code)
		})
		// A restore must not take a refusal for a backup without history.
		_, err := backup.FindHistory(s, file)
		if text := fmt.Sprint(err); !strings.Contains(text, tt.want) || strings.Contains(text, "hush") || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got %v", tt.code, err)
		}
	}
}

func TestAmazonIsUsedOnlyWithARegion(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL", "")
	for region, want := range map[string]string{
		"": "", "eu-west-1": "https://s3.eu-west-1.amazonaws.com", "cn-north-1": "https://s3.cn-north-1.amazonaws.com.cn",
	} {
		if got := endpointOf(config.S3{Region: region}); got != want {
			t.Errorf("%q: got %q", region, got)
		}
	}
}

func TestServersThatNeedAVirtualHost(t *testing.T) {
	for host, want := range map[string]bool{
		"cos.ap-guangzhou.myqcloud.com": true, "OBS.cn-north-4.myhuaweicloud.com": true, "myqcloud.com.example.org": false, "127.0.0.1": false,
	} {
		if got := needsVirtualHost(host); got != want {
			t.Errorf("%s: got %v", host, got)
		}
	}
	s := storeAt(t, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
	})
	if _, err := s.Write(file, writeZeros(9, nil)); !strings.Contains(fmt.Sprint(err), "backup.s3.virtual_host") {
		t.Errorf("an upload that is answered with NoSuchKey: %v", err)
	}
}

func TestArchivedSegmentsAreCopiedAgain(t *testing.T) {
	s := storeAt(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "<ListBucketResult>")
		for _, class := range []string{"STANDARD", "GLACIER", "GLACIER_IR", "DEEP_ARCHIVE", "ColdArchive"} {
			fmt.Fprintf(w, "<Contents><Key>%s%s.sst.age</Key><StorageClass>%[2]s</StorageClass></Contents>", r.URL.Query().Get("prefix"), class)
		}
		fmt.Fprint(w, "</ListBucketResult>")
	})
	_, recipient, err := backup.GenerateKey()
	require.NoError(t, err)
	segments, err := backup.OpenSegmentStore(s, "s3://bucket/history", recipient)
	require.NoError(t, err)
	var skipped []string
	_, err = segments.Update(func(have []string, w io.Writer) error {
		skipped = have
		return backup.NewSegmentWriter(w).Close()
	})
	require.NoError(t, err)
	if got := strings.Join(skipped, " "); got != "GLACIER_IR.sst STANDARD.sst" {
		t.Errorf("these segments are not copied again: %s", got)
	}
	if all, err := segments.Names(); len(all) != 5 {
		t.Errorf("a restore and the rotation must see all segments, but get %v, %v", all, err)
	}
}
