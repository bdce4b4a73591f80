// Command fake-gcs-server is a bucket of Google Cloud Storage on github.com/fsouza/fake-gcs-server, which speaks Google's JSON API, and lists
// and sends objects by the XML API. The rest of the XML API is here: uploads by it become uploads by the JSON API. Tokens are checked, which
// the module does not do (accounts.go).
package main

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"encoding/xml"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"

	"github.com/fsouza/fake-gcs-server/fakestorage"
)

func main() {
	address := flag.String("address", "127.0.0.1:4443", "where it listens")
	bucket := flag.String("bucket", "backups", "name of the only bucket")
	keys := flag.String("keys", ".", "directory in which it writes account.json, a key that it accepts, and stranger.json, one that it does not know")
	flag.Parse()
	accounts, err := makeAccounts(*keys)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", *address)
	if err != nil {
		log.Fatal(err)
	}
	storage, err := fakestorage.NewServerWithOptions(fakestorage.Options{NoListener: true, PublicHost: *address})
	if err != nil {
		log.Fatal(err)
	}
	storage.CreateBucketWithOpts(fakestorage.CreateBucketOpts{Name: *bucket})
	fmt.Printf("fake-gcs-server listens on http://%s\n", listener.Addr())
	server := &server{bucket: *bucket, accounts: accounts, storage: storage.HTTPHandler(), uploads: map[string]*upload{}}
	log.Fatal(http.Serve(listener, server))
}

type server struct {
	bucket   string
	accounts *accounts
	storage  http.Handler

	lock    sync.Mutex
	uploads map[string]*upload
}

// upload is an object that is sent in parts.
type upload struct {
	parts map[int][]byte
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	bucket, object, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	query := r.URL.Query()
	id := query.Get("uploadId")
	switch {
	case r.URL.Path == tokenPath:
		s.accounts.give(w, r)
	case !s.accounts.accept(r.Header.Get("Authorization")):
		fail(w, http.StatusUnauthorized, "AuthenticationRequired", "Authentication required.")
	case bucket != s.bucket:
		fail(w, http.StatusNotFound, "NoSuchBucket", "The specified bucket does not exist.")
	case object == "" || r.Method == http.MethodGet || r.Method == http.MethodHead:
		s.storage.ServeHTTP(w, r)
	case r.Method == http.MethodDelete && id == "":
		s.storage.ServeHTTP(w, r)
	case r.Method == http.MethodPost && query.Has("uploads"):
		s.begin(w)
	case id != "":
		s.goOn(w, r, object, id)
	case r.Method == http.MethodPut:
		s.write(w, r.Body, object, nil)
	default:
		fail(w, http.StatusMethodNotAllowed, "MethodNotAllowed", r.Method)
	}
}

// write stores an object whole, and sends this response if there is one.
func (s *server) write(w http.ResponseWriter, content io.Reader, object string, response any) {
	query := url.Values{"uploadType": {"media"}, "name": {object}}
	target := "/upload/storage/v1/b/" + url.PathEscape(s.bucket) + "/o?" + query.Encode()
	written := httptest.NewRecorder()
	s.storage.ServeHTTP(written, httptest.NewRequest(http.MethodPost, target, content))
	var stored struct{ Etag, Generation string }
	if err := json.Unmarshal(written.Body.Bytes(), &stored); written.Code != http.StatusOK || err != nil {
		fail(w, http.StatusInternalServerError, "InternalError", written.Body.String())
		return
	}
	w.Header().Set("ETag", strconv.Quote(strings.Trim(stored.Etag, `"`)))
	w.Header().Set("X-Goog-Generation", stored.Generation)
	if response != nil {
		send(w, http.StatusOK, response)
	}
}

type begun struct {
	XMLName  xml.Name `xml:"InitiateMultipartUploadResult"`
	UploadID string   `xml:"UploadId"`
}

func (s *server) begin(w http.ResponseWriter) {
	id := rand.Text()
	s.lock.Lock()
	s.uploads[id] = &upload{parts: map[int][]byte{}}
	s.lock.Unlock()
	send(w, http.StatusOK, begun{UploadID: id})
}

type complete struct {
	XMLName xml.Name `xml:"CompleteMultipartUpload"`
	Parts   []struct {
		PartNumber int
		ETag       string
	} `xml:"Part"`
}

type completed struct {
	XMLName xml.Name `xml:"CompleteMultipartUploadResult"`
	ETag    string
}

// goOn takes a part, or ends an upload in parts.
func (s *server) goOn(w http.ResponseWriter, r *http.Request, object, id string) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		fail(w, http.StatusBadRequest, "IncompleteBody", err.Error())
		return
	}
	s.lock.Lock()
	defer s.lock.Unlock()
	upload := s.uploads[id]
	if upload == nil {
		fail(w, http.StatusNotFound, "NoSuchUpload", "The requested upload was not found.")
		return
	}
	switch r.Method {
	case http.MethodPut:
		number, err := strconv.Atoi(r.URL.Query().Get("partNumber"))
		if err != nil {
			fail(w, http.StatusBadRequest, "InvalidArgument", err.Error())
			return
		}
		upload.parts[number] = body
		w.Header().Set("ETag", etag(id, number))
	case http.MethodPost:
		var order complete
		if err := xml.Unmarshal(body, &order); err != nil {
			fail(w, http.StatusBadRequest, "MalformedCompleteMultipartUploadRequest", err.Error())
			return
		}
		var whole bytes.Buffer
		for _, part := range order.Parts {
			content, there := upload.parts[part.PartNumber]
			if !there || part.ETag != etag(id, part.PartNumber) {
				fail(w, http.StatusBadRequest, "InvalidPart", fmt.Sprintf("part %d", part.PartNumber))
				return
			}
			whole.Write(content)
		}
		delete(s.uploads, id)
		s.write(w, &whole, object, completed{ETag: id})
	case http.MethodDelete:
		delete(s.uploads, id)
		w.WriteHeader(http.StatusNoContent)
	}
}

func etag(id string, part int) string { return fmt.Sprintf("%q", fmt.Sprintf("%s-%d", id, part)) }

type failure struct {
	XMLName xml.Name `xml:"Error"`
	Code    string
	Message string
}

func fail(w http.ResponseWriter, status int, code, message string) {
	send(w, status, failure{Code: code, Message: message})
}

func send(w http.ResponseWriter, status int, response any) {
	w.Header().Set("Content-Type", "application/xml; charset=UTF-8")
	w.WriteHeader(status)
	// This fails only if the client has disconnected.
	_ = xml.NewEncoder(w).Encode(response)
}
