import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;

/** Usage: java Handshake.java HOST PORT. Does one TLS handshake with the default trust store. */
class Handshake {
  public static void main(String[] args) throws Exception {
    try (var socket = (SSLSocket) SSLSocketFactory.getDefault().createSocket(args[0], Integer.parseInt(args[1]))) {
      socket.startHandshake();
    }
  }
}
