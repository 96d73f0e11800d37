import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/**
 * The work of `scale hdfs`, done with Hadoop's own client.
 *
 * <pre>Files OBJECTS OBJECT_BYTES PIECE_BYTES THREADS</pre>
 *
 * Each line of the input has the name of a task and a directory. The program prints one line when
 * the task is complete.
 */
public final class Files {
  private final FileSystem hdfs = FileSystem.get(new Configuration());
  private final int objects;
  private final int pieces;
  private final byte[] piece;
  private final ExecutorService threads;

  private Files(String[] args) throws IOException {
    objects = Integer.parseInt(args[0]);
    piece = new byte[Integer.parseInt(args[2])];
    pieces = Integer.parseInt(args[1]) / piece.length;
    threads = Executors.newFixedThreadPool(Integer.parseInt(args[3]));
    new Random(1).nextBytes(piece);
  }

  public static void main(String[] args) throws Exception {
    var files = new Files(args);
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    try {
      for (String line; (line = input.readLine()) != null; System.out.println("done")) {
        String[] words = line.split(" ");
        var directory = new Path(words[1]);
        switch (words[0]) {
          case "upload" -> files.forEachObject(directory, files::upload);
          case "replay" -> files.forEachObject(directory, files::replay);
          case "merge" -> files.merge(directory);
          case "delete" -> files.hdfs.delete(directory, true);
          default -> throw new IllegalArgumentException("unknown task " + words[0]);
        }
      }
    } finally {
      files.threads.shutdown();
    }
  }

  private interface Task {
    void run(Path object) throws IOException;
  }

  private void forEachObject(Path directory, Task task) throws Exception {
    List<Callable<Path>> calls = new ArrayList<>();
    for (int number = 0; number < objects; number++) {
      var object = new Path(directory, Integer.toString(number));
      calls.add(
          () -> {
            task.run(object);
            return object;
          });
    }
    for (var result : threads.invokeAll(calls)) {
      result.get();
    }
  }

  private void upload(Path object) throws IOException {
    try (var out = create(object)) {
      for (int written = 0; written < pieces; written++) {
        out.write(piece);
      }
    }
  }

  private void replay(Path object) throws IOException {
    byte[] buffer = new byte[piece.length];
    try (var in = hdfs.open(object)) {
      for (int read = 0; read < pieces; read++) {
        in.readFully(buffer);
      }
    }
  }

  /** Reads all objects side by side into one file. */
  private void merge(Path directory) throws IOException {
    List<FSDataInputStream> sources = new ArrayList<>();
    for (int number = 0; number < objects; number++) {
      sources.add(hdfs.open(new Path(directory, Integer.toString(number))));
    }
    byte[] buffer = new byte[piece.length];
    try (var out = create(new Path(directory, "merged-by-hadoop"))) {
      for (int turn = 0; turn < pieces * objects; turn++) {
        sources.get(turn % objects).readFully(buffer);
        out.write(buffer);
      }
    }
    for (var source : sources) {
      source.close();
    }
  }

  /** The DataNodes sync each block when it is closed, as they do for Aquifer. */
  private FSDataOutputStream create(Path file) throws IOException {
    var flags = EnumSet.of(CreateFlag.CREATE, CreateFlag.SYNC_BLOCK);
    short copies = hdfs.getDefaultReplication(file);
    return hdfs.create(file, null, flags, 64 << 10, copies, hdfs.getDefaultBlockSize(file), null);
  }
}
