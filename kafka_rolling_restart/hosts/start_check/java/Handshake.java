import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.cert.X509Certificate;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import javax.net.ssl.X509ExtendedTrustManager;

/** A TLS client that accepts any certificate, only to record it. It sends no data. */
final class Handshake extends X509ExtendedTrustManager {
    private static final int BUFFER_BYTES = 256 * 1024;
    private static final int MAX_STEPS = 100;
    private static final int TIMEOUT_MS = 5000;

    /** What the server has presented. */
    X509Certificate[] chain = {};

    /**
     * Print the certificates that running listeners present. This is not part of the check, which
     * opens no connection. The arguments are the name, host and port of each listener.
     */
    public static void main(String[] arguments) throws Exception {
        Response response = new Response(System.out);
        for (int i = 0; i < arguments.length; i += 3) {
            response.say("listener", arguments[i]);
            Handshake client = new Handshake();
            try (Socket socket = client.context().getSocketFactory().createSocket()) {
                int port = Integer.parseInt(arguments[i + 2]);
                socket.connect(new InetSocketAddress(arguments[i + 1], port), TIMEOUT_MS);
                socket.setSoTimeout(TIMEOUT_MS);
                ((SSLSocket) socket).startHandshake();
            } catch (IOException failure) { // also if the listener wants our certificate
                if (client.chain.length == 0 && failure.toString().contains("fatal alert")) {
                    response.say("fails");
                }
            }
            for (X509Certificate certificate : client.chain) {
                response.sayCertificate("certificate", certificate);
            }
        }
    }

    /** Complete a handshake with a listener's engine, in memory. */
    void completeWith(SSLEngine server) throws GeneralSecurityException, SSLException {
        server.setNeedClientAuth(false);
        SSLEngine client = context().createSSLEngine();
        client.setUseClientMode(true);
        client.setEnabledProtocols(server.getEnabledProtocols());
        client.setEnabledCipherSuites(server.getEnabledCipherSuites());
        client.beginHandshake();
        server.beginHandshake();
        ByteBuffer toServer = ByteBuffer.allocate(BUFFER_BYTES);
        ByteBuffer toClient = ByteBuffer.allocate(BUFFER_BYTES);
        ByteBuffer data = ByteBuffer.allocate(BUFFER_BYTES);
        for (int step = 0; step < MAX_STEPS; step++) {
            boolean isClientDone = advance(client, toClient, toServer, data);
            if (advance(server, toServer, toClient, data) && isClientDone) {
                return;
            }
        }
        throw new IllegalStateException("the handshake in memory did not finish");
    }

    /** Take one step of a handshake, or return true if it is complete. */
    private static boolean advance(SSLEngine engine, ByteBuffer in, ByteBuffer out, ByteBuffer data)
            throws SSLException {
        HandshakeStatus status = engine.getHandshakeStatus();
        if (status == HandshakeStatus.NEED_TASK) {
            engine.getDelegatedTask().run();
        } else if (status == HandshakeStatus.NEED_WRAP) {
            engine.wrap(ByteBuffer.allocate(0), out);
        } else if (status == HandshakeStatus.NEED_UNWRAP) {
            in.flip();
            engine.unwrap(in, data);
            in.compact();
        }
        return status == HandshakeStatus.NOT_HANDSHAKING;
    }

    private SSLContext context() throws GeneralSecurityException {
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(new KeyManager[0], new TrustManager[] {this}, null);
        return context;
    }

    @Override
    public void checkServerTrusted(X509Certificate[] presented, String type) {
        chain = presented;
    }

    @Override
    public void checkServerTrusted(X509Certificate[] presented, String type, Socket socket) {
        chain = presented;
    }

    @Override
    public void checkServerTrusted(X509Certificate[] presented, String type, SSLEngine engine) {
        chain = presented;
    }

    // Only a server calls the remaining methods.

    @Override
    public void checkClientTrusted(X509Certificate[] presented, String type) {}

    @Override
    public void checkClientTrusted(X509Certificate[] presented, String type, Socket socket) {}

    @Override
    public void checkClientTrusted(X509Certificate[] presented, String type, SSLEngine engine) {}

    @Override
    public X509Certificate[] getAcceptedIssuers() {
        return new X509Certificate[0];
    }
}
